"""Compiles the protos into src/ordo/_pb.binpb, and into the stub _pb.pyi for mypy.

With --check, it writes only the stub, and fails if _pb.binpb is out of date.
"""

import argparse
import re
import sys
import tempfile
from pathlib import Path

from grpc_tools import protoc

ROOT = Path(__file__).resolve().parents[1]
PROTOS = ROOT.parents[1] / "proto/ordo/v1"
PACKAGE = ROOT / "src/ordo"
# The client has no calls of these.
UNUSED = {"access.proto", "search.proto"}

# The fields of google.rpc that the client reads. Declaring them here avoids two dependencies that pin protobuf.
ERROR_DETAILS = """
message RpcStatus { repeated RpcDetail details = 3; }
message RpcDetail { string type_url = 1; bytes value = 2; }
message RpcErrorInfo { string reason = 1; string domain = 2; map<string, string> metadata = 3; }
message RpcRetryInfo { RpcDuration retry_delay = 1; }
message RpcDuration { int64 seconds = 1; int32 nanos = 2; }
message RpcBadRequest { repeated RpcFieldViolation field_violations = 1; }
message RpcFieldViolation { string field = 1; string description = 2; }
"""


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true")
    check = parser.parse_args().check

    files = [path for path in sorted(PROTOS.glob("*.proto")) if path.name not in UNUSED]
    sources = "".join(path.read_text(encoding="utf-8") for path in files)
    body = re.sub(r"^(syntax|package|import) .*;$", "", sources, flags=re.MULTILINE)
    body = body.replace("google.protobuf.FieldMask", "FieldMask") + "message FieldMask { repeated string paths = 1; }"
    with tempfile.TemporaryDirectory() as name:
        work = Path(name)
        (work / "ordo.proto").write_text(f'syntax = "proto3"; package ordo.v1;{body}{ERROR_DETAILS}', encoding="utf-8")
        if protoc.main(["protoc", f"-I{work}", f"--descriptor_set_out={work}/set", f"--pyi_out={work}", "ordo.proto"]):
            sys.exit("protoc failed")
        descriptors = (work / "set").read_bytes()
        (PACKAGE / "_pb.pyi").write_bytes((work / "ordo_pb2.pyi").read_bytes())

    target = PACKAGE / "_pb.binpb"
    if not check:
        target.write_bytes(descriptors)
    elif target.read_bytes() != descriptors:
        sys.exit(f"{target} does not match the protos; run `sdk/python/check generate` and commit it")


if __name__ == "__main__":
    main()
