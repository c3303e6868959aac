"""An MkDocs hook that shows a blockquote as a warning box if it starts with `**Warning:`.

The pages use blockquotes because GitHub does not render MkDocs' own syntax for boxes.
"""

import re

WARNING = re.compile(r"<blockquote>(?=\s*<p><strong>Warning:)")


def on_page_content(html: str, **_: object) -> str:
    """Add the class that `boxes.css` styles to each warning of a page."""
    return WARNING.sub('<blockquote class="warning-box" role="note">', html)
