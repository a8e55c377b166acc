"""A ward that sends numbered orders to the gateway, and the laboratory that receives them. Both use TLS."""

import contextlib
import itertools
import socket
import ssl
import threading
import time

from manual import until


def read_frame(link):
    data = b""
    while not data.endswith(b"\x1c\r"):
        if not (more := link.recv(65536)):
            raise ConnectionError
        data += more
    return data.decode()


def write_frame(link, kind, number, segment):
    link.sendall(f"\vMSH|^~\\&|HIS|H|LAB|H|20260101||{kind}|{number}|P|2.5\r{segment}\r\x1c\r".encode())


def start(target, *arguments):
    threading.Thread(target=target, args=arguments, daemon=True).start()


class Traffic:
    def __init__(self, gateway, name):
        self.accepted = 0
        self.wanted = 0
        self.received = []
        # Whoever holds it stops the ward.
        self.sending = threading.Lock()
        start(self.listen)
        start(self.send, gateway, name)

    def listen(self):
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        tls.load_cert_chain("pki/lab.crt", "pki/lab.key")
        server = socket.create_server(("", 2576))
        while True:
            start(self.receive, server.accept()[0], tls)

    def receive(self, connection, tls):
        with contextlib.suppress(OSError), tls.wrap_socket(connection, server_side=True) as link:
            while number := int(read_frame(link).split("|")[9]):
                self.received.append(number)
                write_frame(link, "ACK", number, f"MSA|AA|{number}")

    def send(self, gateway, name):
        tls = ssl.create_default_context(cafile="pki/ca.crt")
        tls.load_cert_chain("pki/his.crt", "pki/his.key")
        while True:
            time.sleep(0.5)
            with (
                contextlib.suppress(OSError),
                tls.wrap_socket(socket.create_connection((gateway, 2575), 10), server_hostname=name) as link,
            ):
                while True:
                    with self.sending:
                        write_frame(link, "ORM^O01", self.accepted + 1, "PID|1")
                        self.accepted += "MSA|AA" in read_frame(link)
                    time.sleep(0.005 if self.accepted < self.wanted else 0.2)

    def await_accepted(self, count):
        self.wanted = self.accepted + count
        until("the gateway's acceptance", lambda: self.accepted >= self.wanted)

    def check(self):
        """New messages arrive, and so did all others, in order. The one in flight at a failure may be repeated."""
        self.await_accepted(10)
        until("the deliveries", lambda: self.wanted in self.received)
        received = list(self.received)
        numbers = [number for number, _ in itertools.groupby(received)]
        assert numbers == list(range(1, len(numbers) + 1)), received
        print(f"   {len(numbers)} messages in order, {len(received) - len(numbers)} repeated")
