"""An HTTP endpoint that verifies with the package standardwebhooks: PORT RECORD OLD NEW [CERTIFICATE KEY CA].

Each request is written to the file RECORD as a line of JSON, with the secrets (OLD, NEW) that verify it. Its body is a
JSON list of responses: the first for the first request with that webhook-id, and so on, and the last from then on.
A response has a "status", "headers" and a "body", and perhaps "no_length", or is "hang" or "close". With a certificate
it serves TLS, and requires a client certificate that the file CA verifies.
"""

import contextlib
import json
import ssl
import sys
import threading
from collections import Counter
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from standardwebhooks import Webhook, WebhookVerificationError

PORT, RECORD = int(sys.argv[1]), sys.argv[2]
SECRETS = {"old": Webhook(sys.argv[3]), "new": Webhook(sys.argv[4])}
SEEN = Counter()
LOCK = threading.Lock()


def verifies(webhook, body, headers):
    try:
        webhook.verify(body, headers)
    except WebhookVerificationError:
        return False
    return True


def record(entry):
    with LOCK, open(RECORD, "a") as file:
        file.write(json.dumps(entry) + "\n")


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_POST(self):
        body = self.rfile.read(int(self.headers["content-length"]))
        headers = {name.lower(): value for name, value in self.headers.items()}
        verified = [name for name, it in SECRETS.items() if verifies(it, body, headers)]
        script = json.loads(body)
        with LOCK:
            response = script[min(SEEN[headers["webhook-id"]], len(script) - 1)]
            SEEN[headers["webhook-id"]] += 1
        port = self.client_address[1]
        record({**headers, "path": self.path, "verified": verified, "port": port})
        if response in ("hang", "close"):
            self.close_connection = True
            if response == "hang":
                # The gateway resets a connection whose request it abandons.
                with contextlib.suppress(ConnectionResetError):
                    self.rfile.read()
                record({"closed": port})
            return
        content = response.get("body", "").encode()
        self.send_response(response["status"])
        for name, value in response.get("headers", {}).items():
            self.send_header(name, value)
        if response.get("no_length"):
            self.close_connection = True
        else:
            self.send_header("content-length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)


class Server(ThreadingHTTPServer):
    request_queue_size = 128


server = Server(("127.0.0.1", PORT), Handler)
if len(sys.argv) > 5:
    certificate, key, ca = sys.argv[5:]
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(certificate, key)
    tls.load_verify_locations(ca)
    tls.verify_mode = ssl.CERT_REQUIRED
    server.socket = tls.wrap_socket(server.socket, server_side=True)
server.serve_forever()
