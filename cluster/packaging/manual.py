"""Prepares the manual for mdBook in the directory that the argument names.

The table in docs/README.md becomes the table of contents. Pages keep their paths, and the source files that they
link to are copied with them. A link to a directory becomes plain text, because a static site has no listings.
"""

import os
import re
import shutil
import sys
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
LINK = re.compile(r"\[([^\[\]]*)\]\(([^)#:\s]+)(?:#[^)]*)?\)")
# The default preprocessors would rename README.md without changing the links to it.
CONFIGURATION = """\
[book]
title = "Ordo"

[build]
create-missing = false
use-default-preprocessors = false

[output.html]
no-section-label = true
smart-punctuation = false
print.enable = false
playground.runnable = false
"""


def table_of_contents() -> str:
    table = (ROOT / "docs/README.md").read_text(encoding="utf-8").replace("](", "](docs/").replace("docs/../", "")
    lines = ["[Ordo](README.md)", "[Manual](docs/README.md)"]
    for topic, pages in re.findall(r"^\| (.*) \| (\[.*) \|$", table, re.MULTILINE):
        lines += ["", f"# {topic}", "", *(f"- {link[0]}" for link in LINK.finditer(pages))]
    return "\n".join(lines) + "\n"


def copy_page(page: Path, pages: list[Path], source: Path) -> None:
    def follow(link: re.Match[str]) -> str:
        path = Path(os.path.normpath(page.parent / link[2]))
        if path in pages:
            return link[0]
        if (ROOT / path).is_dir() or path.suffix == ".md":
            return link[1]
        (source / path).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(ROOT / path, source / path)
        return link[0]

    # Every second part is a block of code.
    parts = (ROOT / page).read_text(encoding="utf-8").split("```")
    parts[::2] = [LINK.sub(follow, part) for part in parts[::2]]
    (source / page).parent.mkdir(parents=True, exist_ok=True)
    (source / page).write_text("```".join(parts), encoding="utf-8")


def main(book: Path) -> None:
    contents = table_of_contents()
    pages = [Path(link[2]) for link in LINK.finditer(contents)]
    for page in pages:
        copy_page(page, pages, book / "src")
    (book / "src/SUMMARY.md").write_text(contents, encoding="utf-8")
    (book / "book.toml").write_text(CONFIGURATION, encoding="utf-8")


if __name__ == "__main__":
    main(Path(sys.argv[1]))
