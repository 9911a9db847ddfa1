"""Hooks of MkDocs: https://www.mkdocs.org/dev-guide/plugins/#events"""

import os
import re
from pathlib import Path

LINK = re.compile(r"\[([^]]+)\]\(([^):#]+\.md)\)")
ANY_LINK = re.compile(r"\[([^]]+)\]\(([^):#]+)\)")
REPOSITORY = Path(__file__).resolve().parents[2]
TITLE = re.compile(r"^# (.*)", re.MULTILINE)


def entry(root, title, page):
    """The entry of a page. A README lists the other pages of its folder, and becomes their section."""
    path = str(page.resolve().relative_to(root))
    title = title[0].upper() + title[1:]
    if page.name != "README.md":
        return {title: path}
    names = dict.fromkeys(name for _, name in LINK.findall(page.read_text()) if "/" not in name)
    pages = (page.with_name(name) for name in names)
    return {title: [path, *({TITLE.search(it.read_text())[1]: str(it.resolve().relative_to(root))} for it in pages)]}


def on_config(config):
    """Makes the navigation from docs/README.md, which is the only list of the pages."""
    root = Path(config.docs_dir).resolve()
    group = section = [{"Overview": "README.md"}, {"All pages": "docs/README.md"}]
    config.nav = [{"Start": section}]
    for line in (root / "docs/README.md").read_text().splitlines():
        if heading := re.fullmatch(r"## (.*)", line):
            group = section = []
            config.nav.append({heading[1]: section})
        elif table := re.fullmatch(r"\| ([\w ]+) \| \|", line):
            group = []
            section.append({table[1].capitalize(): group})
        group.extend(entry(root, title, root / "docs" / path) for title, path in LINK.findall(line))


def on_page_markdown(markdown, page, config, files):
    """The site has no source code. A link to it leads to the repository, or becomes text if that has no address."""

    def rewrite(link):
        path = os.path.normpath(Path(page.file.src_uri).parent / link[2])
        if files.get_file_from_path(path) or path.endswith(".md") or not (REPOSITORY / path).exists():
            return link[0]
        return f"[{link[1]}]({config.repo_url}/tree/HEAD/{path})" if config.repo_url else link[1]

    return ANY_LINK.sub(rewrite, markdown)


def on_page_content(html, **_):
    """GitHub needs a backslash before a bar in a table, also in code. Python-Markdown would show it."""
    return re.sub(r"<td>.*</td>", lambda cell: cell[0].replace("\\|", "|"), html)
