"""`assemble.py PROGRAM FOLDER` writes the book's source: the repository's pages, the generated pages and the contents.

The script with the index terms goes beside FOLDER, where book.toml is.
"""

import os
import re
import shutil
import sys
from pathlib import Path

import api_reference
import command_reference
import index_terms
import known_faults

ROOT = Path(__file__).resolve().parents[2]
SUMMARY = ROOT / "docs/SUMMARY.md"
# Pages link to this file, so that their links also work in the repository. In the book they lead to its generated page.
FAULTS = ROOT / "docs/security/known-faults.toml"
FAULTS_PAGE = FAULTS.with_suffix(".md")
IMAGES = (".png", ".svg")
LINK = re.compile(r"\[([^\[\]]*)\]\(([^()\s:#]+)(#[^()\s]*)?\)")
# Code blocks and links match too, so that nothing inside them is taken for a mention.
MENTION = re.compile(r"```.*?```|^    [^\n]*|\[[^\[\]]*\]\([^()]*\)|`([\w./-]+\.md)`|\bADR (\d+)", re.DOTALL | re.MULTILINE)


def adapt_links(page: Path, pages: set[Path]) -> str:
    """Links mentions of pages and decisions. Links to source files, which the book lacks, become plain text."""

    def unlink_source(link: re.Match[str]) -> str:
        target = (page.parent / link[2]).resolve()
        if target == SUMMARY:
            return f"[{link[1]}]({os.path.relpath(ROOT / 'toc.html', page.parent)})"
        if target == FAULTS:
            return f"[{link[1]}]({os.path.relpath(FAULTS_PAGE, page.parent)}{link[3] or ''})"
        is_source = target.exists() and target not in pages and target.suffix not in IMAGES
        return link[1] if is_source else link[0]

    def link_mention(mention: re.Match[str]) -> str:
        targets = []
        if mention[1]:
            targets = [(folder / mention[1]).resolve() for folder in (page.parent, ROOT, ROOT / "docs")]
        elif mention[2]:
            targets = list(ROOT.glob(f"docs/adr/{int(mention[2]):04}-*.md"))
        target = next((target for target in targets if target in pages), None)
        return f"[{mention[0]}]({os.path.relpath(target, page.parent)})" if target else mention[0]

    return MENTION.sub(link_mention, LINK.sub(unlink_source, page.read_text()))


def write(path: Path, text: str) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def write_chapter(source: Path, folder: str, introduction: str, pages: dict[str, str]) -> str:
    """Writes pages and their index, and returns their lines of the contents."""

    def title(text: str) -> str:
        return text.partition("\n")[0].removeprefix("# ")

    index, contents = [introduction, ""], [f"- [{title(introduction)}]({folder}/index.md)"]
    for name, text in pages.items():
        write(source / folder / f"{name}.md", text)
        index.append(f"- [{title(text)}]({name}.md)")
        contents.append(f"  - [{title(text)}]({folder}/{name}.md)")
    write(source / folder / "index.md", "\n".join(index))
    return "\n".join(contents)


def main(program: str, source: Path) -> None:
    summary = LINK.sub(lambda link: f"[{link[1]}]({os.path.normpath('docs/' + link[2])})", SUMMARY.read_text())
    listed = {ROOT / link[2] for link in LINK.finditer(summary)}
    decisions = sorted(ROOT.glob("docs/adr/*.md"))
    pages = listed.union(decisions)
    problems = [f"docs/SUMMARY.md does not list {page}" for page in set(ROOT.glob("docs/**/*.md")) - pages - {SUMMARY}]
    problems += [f"docs/SUMMARY.md lists {page}, which does not exist" for page in listed if not page.exists()]
    if problems:
        sys.exit("\n".join(sorted(problems)))

    write(source / FAULTS_PAGE.relative_to(ROOT), known_faults.page(FAULTS))
    for page in listed - {FAULTS}:
        write(source / page.relative_to(ROOT), adapt_links(page, pages))
    api = write_chapter(source, "reference/api", api_reference.INTRODUCTION, api_reference.pages(program))
    commands = write_chapter(source, "reference/commands", command_reference.introduction(program), command_reference.pages(program))
    adr = write_chapter(source, "docs/adr", "# Design decisions", {page.stem: adapt_links(page, pages) for page in decisions})
    for image in (image for suffix in IMAGES for image in ROOT.glob(f"docs/**/*{suffix}")):
        shutil.copy(image, source / image.relative_to(ROOT))
    summary = summary.replace("<!-- ci/book: references -->", f"{commands}\n{api}").replace("<!-- ci/book: decisions -->", adr)
    write(source / "SUMMARY.md", summary.replace(FAULTS.name, FAULTS_PAGE.name))
    write(source.parent / "index-terms.js", index_terms.script(source))


if __name__ == "__main__":
    main(sys.argv[1], Path(sys.argv[2]))
