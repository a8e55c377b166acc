"""Checks recorded responses, a JSON list on standard input, against the OpenAPI document in the argument."""

import json
import sys

import requests
import schemathesis
from schemathesis.specs.openapi import checks

CHECKS = [
    checks.status_code_conformance,
    checks.content_type_conformance,
    checks.response_headers_conformance,
    checks.response_schema_conformance,
]

schema = schemathesis.openapi.from_path(sys.argv[1])
for recorded in json.load(sys.stdin):
    response = schemathesis.Response(
        status_code=recorded["status"],
        headers={name: [value] for name, value in recorded["headers"].items()},
        content=recorded["text"].encode(),
        request=requests.Request(recorded["method"], "http://127.0.0.1" + recorded["path"]).prepare(),
        elapsed=0,
        verify=True,
    )
    schema[recorded["path"]][recorded["method"]].Case().validate_response(response, checks=CHECKS)
