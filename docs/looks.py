"""MkDocs hooks that make the README the home page, and mark warnings and wide tables for `looks.css` to style.

The pages write warnings as blockquotes, because GitHub does not render MkDocs' own syntax for boxes.
"""

import html
import itertools
import pathlib
import re

from mkdocs.config.defaults import MkDocsConfig
from mkdocs.structure.files import File, Files, InclusionLevel

README = pathlib.Path(__file__).parents[1] / "README.md"
LINK_OUTSIDE_THE_SITE = re.compile(r"\[([^\]]*)\]\((?!docs/|https?://|#)[\w/.#-]+\)")
WARNING = re.compile(r"<blockquote>(?=\s*<p><strong>Warning:)")
TABLE = re.compile(r"<table>.*?</table>", re.DOTALL)
HEADING = re.compile(r"<th(?: [^>]*)?>(.*?)</th>", re.DOTALL)
PHONE_COLUMNS_MAX = 2


def on_files(files: Files, config: MkDocsConfig) -> Files:
    """Add the README as the home page, without the links that leave the site."""
    text = README.read_text(encoding="utf-8")
    text = LINK_OUTSIDE_THE_SITE.sub(r"\1", text)
    text = text.replace("](docs/", "](")
    files.append(File.generated(config, "index.md", content=text, inclusion=InclusionLevel.INCLUDED))
    return files


def on_page_content(content: str, **_: object) -> str:
    """Return the HTML of a page with its warnings and wide tables marked."""
    content = WARNING.sub('<blockquote class="warning-box" role="note">', content)
    return TABLE.sub(lambda table: label_cells(table[0]), content)


def label_cells(table: str) -> str:
    """Copy each column's heading to its cells if the table is too wide for a phone, which then stacks the cells."""
    headings = [html.unescape(re.sub(r"<[^>]*>", "", heading)) for heading in HEADING.findall(table)]
    if len(headings) <= PHONE_COLUMNS_MAX:
        return table
    labels = itertools.cycle(headings)
    labelled = re.sub(r"<td\b", lambda _: f'<td data-label="{html.escape(next(labels))}"', table)
    return labelled.replace("<table>", "<table data-wide>")
