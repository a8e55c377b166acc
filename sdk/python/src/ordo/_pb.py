"""The protocol's message classes, built from the descriptors that tools/generate.py writes.

They live in a private pool, so they do not collide with code that an application generates from the same protos. Unlike
protoc's Python output, descriptors do not require a particular version of the protobuf runtime.
"""

from importlib import resources
from typing import Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

_files = descriptor_pb2.FileDescriptorSet.FromString(resources.files("ordo").joinpath("_pb.binpb").read_bytes())
DESCRIPTOR = descriptor_pool.DescriptorPool().AddSerializedFile(_files.file[0].SerializeToString())


def __getattr__(name: str) -> Any:
    if name not in DESCRIPTOR.message_types_by_name:
        raise AttributeError(name)
    globals()[name] = message_class = message_factory.GetMessageClass(DESCRIPTOR.message_types_by_name[name])
    return message_class
