"""A producer on grpcio, which gets the message types by reflection.

Sends one message over TLS and prints the result. If a call fails, prints its status and exits with 1.
"""

import argparse
import queue
import sys
import uuid
from pathlib import Path

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

SERVICE = "ordo.v1.IngestService"


def connect(args):
    key, certificate = (path and path.read_bytes() for path in (args.key, args.cert))
    credentials = grpc.ssl_channel_credentials(args.ca.read_bytes(), key, certificate)
    if args.token_file:
        token = grpc.access_token_call_credentials(args.token_file.read_text().strip())
        credentials = grpc.composite_channel_credentials(credentials, token)
    return grpc.secure_channel(args.address, credentials, [("grpc.enable_http_proxy", 0)])


def send(channel, interface):
    database = ProtoReflectionDescriptorDatabase(channel)
    assert SERVICE in database.get_services()
    method = DescriptorPool(database).FindServiceByName(SERVICE).methods_by_name["Ingest"]
    request, response = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
    ingest = channel.stream_stream(f"/{SERVICE}/Ingest", request.SerializeToString, response.FromString)
    message = {"message_id": uuid.uuid4().bytes, "payload": b"from grpcio"}
    requests = queue.Queue()
    requests.put(request(batches=[{"interface": interface, "messages": [message]}]))
    try:
        responses = ingest(iter(requests.get, None))
        return next(frame.results[0] for frame in responses if frame.results)
    finally:
        requests.put(None)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("address")
    parser.add_argument("interface")
    for option in ("--ca", "--cert", "--key", "--token-file"):
        parser.add_argument(option, type=Path)
    args = parser.parse_args()
    with connect(args) as channel:
        try:
            print(send(channel, args.interface))
        except grpc.RpcError as error:
            sys.exit(f"{error.code().name}: {error.details()}")


main()
