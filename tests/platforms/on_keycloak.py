"""Runs the recipe for programs in docs/operating/console.md."""

import json
import os
from pathlib import Path

from manual import blocks, eventually, run, step


def mapper(kind, config):
    config |= {"access.token.claim": "true"}
    return {"name": kind, "protocol": "openid-connect", "protocolMapper": f"oidc-{kind}-mapper", "config": config}


MAPPERS = [
    mapper("audience", {"included.client.audience": "ordo-console"}),
    mapper("group-membership", {"claim.name": "groups", "full.path": "false"}),
]
ACCOUNT = {"username": "service-account-lab-worker", "serviceAccountClientId": "lab-worker"}
REALM = {
    "realm": "hospital",
    "enabled": True,
    "accessTokenLifespan": 60,
    "groups": [{"name": "lab"}],
    "clients": [
        {"clientId": "ordo-console"},
        {"clientId": "lab-worker", "secret": "a+b", "serviceAccountsEnabled": True, "protocolMappers": MAPPERS},
    ],
    "users": [ACCOUNT | {"enabled": True, "groups": ["lab"]}],
}
NODE = """
node_id = 1
data_dir = "data"
public = "127.0.0.1:7400"
peer = "127.0.0.1:7401"
http = "127.0.0.1:7402"
peers = [{node_id = 1, peer = "127.0.0.1:7401", public = "127.0.0.1:7400"}]
[access]
mode = "required"
admin_token_file = "admin.token"
"""

step("start")
os.environ |= {"CURL_CA_BUNDLE": "pki/ca.crt", "JAVA_OPTS_APPEND": "-XX:TieredStopAtLevel=1"}
Path("realm.json").write_text(json.dumps(REALM))
Path("node.toml").write_text(NODE + blocks("console", "Keycloak")[0] + 'ca = "pki/ca.crt"')
Path("renew").write_text(blocks("console", "Keycloak tokens for programs")[0])
run("""
    echo 127.0.0.1 login.example.org >>/etc/hosts; echo a+b >client.secret
    ordo cert init --dir pki --node 1=localhost; ordo cert server id --dir pki --host login.example.org
    mv keycloak-*/ keycloak; install -D -t keycloak/data/import realm.json
    keycloak/bin/kc.sh start --db=dev-file --cache=local --import-realm --hostname=login.example.org --https-port=443 \
        --https-certificate-file=$PWD/pki/id.crt --https-certificate-key-file=$PWD/pki/id.key &>keycloak.log &
    while sleep 2; do sh renew || true; done &>renew.log &
    ordo token generate --out admin.token; ordo serve --config node.toml &>node.log &
    ordo context add test --cluster 127.0.0.1:7400 --token-file admin.token
    ordo cluster init --timeout 5m; ordo interface create orders --stage validate
    for role in worker consumer; do ordo access grant group:lab $role --all; done
""")
eventually("ordo interface list --token-file lab.token")
run("""
    ordo work --token-file lab.token --stage validate --exec cat &>work.log &
    ordo consume orders --token-file lab.token >received 2>consume.log &
    seq 10 | ordo produce orders
""")
eventually("seq 10 | diff - received")

step("an outage")
run("iptables --append INPUT --protocol tcp --dport 443 --jump DROP")
eventually("for log in work.log consume.log; do grep 'waiting for a new token' $log; done")
eventually("(ordo status || true) | grep 'identity provider'")
run("seq 11 300 | ordo produce orders; iptables --flush INPUT")
eventually("seq 300 | diff - received && ordo status --check")
