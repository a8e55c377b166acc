"""Lists the third-party software in the artifacts: as license texts, and as a CycloneDX bill of materials.

The crates are those that cargo links into `ordo`. Tools that read Cargo.lock also list those of the tests, and tools
that go by a crate's license field miss NOTICE files and the C libraries inside a crate, such as RocksDB.
"""

import argparse
import base64
import json
import os
import re
import subprocess
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from email import message_from_string
from pathlib import Path
from typing import Any
from urllib.parse import quote

ROOT = Path(__file__).resolve().parents[2]
LICENSE_FILE = re.compile(r"(licen[sc]e|copying|copyright|notice|unlicense)([-_.].*)?(?<!\.rs)", re.IGNORECASE)
# C libraries, by the crate that has them. Their version follows the "+" of the crate's.
BUNDLED = {
    "librocksdb-sys": ("rocksdb", "Apache-2.0 AND BSD-3-Clause"),
    "lz4-sys": ("lz4", "BSD-2-Clause"),
    "tikv-jemalloc-sys": ("jemalloc", "BSD-2-Clause"),
}
INTRODUCTION = """\
Third-party software in Ordo. The license texts and notices that come with it follow this list. Where a library offers
the GPL as one of several licenses, Ordo uses another. Debian packages are only in the container image. They are
unmodified, and `apt-get source NAME=VERSION` or Debian's snapshot archive has their source code.
"""


@dataclass
class Component:
    kind: str
    name: str
    version: str
    artifact: str
    license: str = ""
    texts: list[str] = field(default_factory=list)
    qualifiers: str = ""
    type: str = "library"

    @property
    def purl(self) -> str:
        return f"pkg:{self.kind}/{self.name}@{quote(self.version)}{self.qualifiers}"


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def crates() -> Iterator[Component]:
    tree = run("cargo", "tree", "--locked", "--package=ordo-cli", "--edges=normal,no-proc-macro", "--prefix=none")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    host = run("rustc", "--print=host-tuple").strip()
    metadata = json.loads(run("cargo", "metadata", "--locked", "--format-version=1", f"--filter-platform={host}"))
    yield Component("generic", "rust-std", run("rustc", "-V").split()[1], "ordo", "MIT OR Apache-2.0")
    gcc = run(os.environ.get("CXX", "c++"), "-dumpfullversion").strip()
    yield Component("generic", "libstdc++", gcc, "ordo", "GPL-3.0-or-later WITH GCC-exception-3.1")
    for package in metadata["packages"]:
        name, version = package["name"], package["version"]
        if package["source"] is None or (name, version) not in linked:
            continue
        paths = sorted(Path(package["manifest_path"]).parent.rglob("*"))
        files = [path for path in paths if LICENSE_FILE.fullmatch(path.name) and path.is_file()]
        texts = [path.read_text(encoding="utf-8", errors="replace") for path in files]
        # deny.toml allows a crate only if it also offers a permissive license.
        texts = [text for text in texts if "GENERAL PUBLIC LICENSE" not in text[:200]]
        if not texts:
            authors = ", ".join(package["authors"]) or package["repository"] or name
            texts = [f"Copyright {authors}. It has no license file; the standard text of {package['license']} applies."]
        yield Component("cargo", name, version, "ordo", re.sub(r" ?/ ?", " OR ", package["license"]), texts)
        if name in BUNDLED:
            library, license = BUNDLED[name]
            yield Component("generic", library, version.split("+")[1].removeprefix(f"{library}-"), "ordo", license)


def java_libraries(bom: Path) -> Iterator[Component]:
    """From the CycloneDX plugin's list for one jar."""
    document = json.loads(bom.read_text(encoding="utf-8"))
    jar = document["metadata"]["component"]["name"]
    for it in document["components"]:
        if it["group"] != "io.ordo":
            licenses = [entry.get("license") or {"id": entry["expression"]} for entry in it.get("licenses", [])]
            expression = " OR ".join(license["id"] for license in licenses if "id" in license)
            texts = [base64.b64decode(license["text"]["content"]).decode() for license in licenses if "text" in license]
            yield Component("maven", f"{it['group']}/{it['name']}", it["version"], jar, expression, texts)


def debian_packages(root: Path) -> Iterator[Component]:
    """Vulnerability scanners need the distribution and the source package."""
    release = (root / "etc/os-release").read_text(encoding="utf-8").partition('VERSION_ID="')[2].partition('"')[0]
    yield Component("generic", "debian", release, "image", type="operating-system")
    for path in sorted(root.glob("var/lib/dpkg/status.d/*")):
        status = message_from_string(path.read_text(encoding="utf-8"))
        text = (root / "usr/share/doc" / path.name / "copyright").read_text(encoding="utf-8", errors="replace")
        source = status.get("Source", path.name).split()[0]
        qualifiers = f"?arch={status['Architecture']}&distro=debian-{release}&upstream={quote(source)}"
        yield Component("deb", f"debian/{path.name}", status["Version"], "image", "", [text], qualifiers)


def licenses(components: list[Component], notices: list[Path]) -> str:
    lines = [INTRODUCTION]
    users: dict[str, list[str]] = defaultdict(list)
    for it in components:
        lines.append(f"{it.name} {it.version}, in {it.artifact}: {it.license or 'see its text'}")
        for text in it.texts:
            users[text.strip()].append(f"{it.name} {it.version}")
    for path in notices:
        users[path.read_text(encoding="utf-8").strip()].append("The notice of a jar")
    for text, names in users.items():
        lines += ["", "=" * 80, *dict.fromkeys(names), "=" * 80, "", text]
    return "\n".join(lines) + "\n"


def bill_of_materials(components: list[Component]) -> str:
    listed: dict[str, dict[str, Any]] = {}
    for it in components:
        name = it.name.removeprefix("debian/")
        entry = {"type": it.type, "name": name, "version": it.version, "purl": it.purl, "bom-ref": it.purl}
        found = listed.setdefault(it.purl, {**entry, "properties": []})
        found["properties"].append({"name": "ordo:artifact", "value": it.artifact})
        if it.license:
            found["licenses"] = [{"expression": it.license}]
    version = run("cargo", "pkgid", "ordo-cli").strip().rpartition("@")[2]
    metadata = {"component": {"type": "application", "name": "ordo", "version": version}}
    document = {"bomFormat": "CycloneDX", "specVersion": "1.6", "version": 1, "metadata": metadata}
    return json.dumps({**document, "components": list(listed.values())}, indent=2) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--licenses", type=Path, required=True, help="the file to write")
    parser.add_argument("--sbom", type=Path, help="the file to write")
    parser.add_argument("--image-root", type=Path, help="adds the Debian packages of the image")
    parser.add_argument("--jars", type=Path, nargs="+", default=[], metavar="BOM", help="adds the libraries in jars")
    parser.add_argument("--notices", type=Path, nargs="+", default=[], metavar="FILE", help="adds these texts")
    arguments = parser.parse_args()
    components = list(crates())
    for bom in arguments.jars:
        components += java_libraries(bom)
    if arguments.image_root:
        components += debian_packages(arguments.image_root)
    arguments.licenses.write_text(licenses(components, arguments.notices), encoding="utf-8")
    if arguments.sbom:
        arguments.sbom.write_text(bill_of_materials(components), encoding="utf-8")


if __name__ == "__main__":
    main()
