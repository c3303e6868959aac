"""Makes untrusted text safe to store and show, by masking secrets and escaping control characters."""

import json
import re
from typing import Final

_ASSIGNMENT: Final = r"""(?:\\?["'])?[ ]?[=:][ ]*+"""
_QUOTED: Final = r"""b?"(?:\\.|[^"\\\n])*+"?|b?'(?:\\.|[^'\\\n])*+'?|\\"[^"\n]*+"?"""
_CREDENTIALS: Final = (
    r"(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)(?s:.*?)(?=-----END|\Z)",
    # A URL's password may contain an unescaped "@" or "/". Digits followed by "/" are a port.
    r"(://[^\s:/]*+:)(?!\d{1,5}/)(?:(?!://)\S)*(?=@)",
    r"(://)[\w-]{20,}+(?=[:@](?!\d))",
    rf"""(?i)((?:authorization|cookie){_ASSIGNMENT})(?:{_QUOTED}|[^\r\n]++)""",
    rf"""(?i)(["'](?:authorization|x-api-key)["'],[ ]?)(?:{_QUOTED})""",  # headers as a list of pairs
    r"(\b(?:[Bb]earer|Basic)[ ]++)(?![a-z]{1,15}(?:[\s.,]|$))[\w.~+/=-]++",
    (
        r"(?i)((?:pass(?:word|wd|phrase)|pwd|secret|token|signature|credential|(?:api|access|account|private|secret)[-_ ]?key"
        rf"""|[?&](?:key|sig)){_ASSIGNMENT})(?:{_QUOTED}|[^\s&]++)"""
    ),
    # Prefixes of Stripe, OpenAI, Anthropic, GitHub, GitLab, Slack, AWS, Google and SendGrid keys, and of JWTs.
    r"(\b(?:[sr]k_(?:live|test)_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abprs]-))[\w-]++",
    r"(\b(?:sk-|AKIA|ASIA|AIza|SG\.|eyJ))[\w.-]{16,}+",
    r"(hooks\.slack\.com/services/|api\.telegram\.org/bot)[\w:/-]++",
)
"""Patterns for credentials. Group 1 of each match is kept, and the rest is masked.

To keep the running time linear, a pattern must not fail after scanning past the next place at which it could start.
"""


def mask_credentials(text: str) -> str:
    """Replace common forms of credentials with `***`, in linear time.

    This covers passwords in URLs, authorization and cookie headers, values of names such as `password` or `api_key`,
    private keys, and tokens with well-known prefixes. It cannot recognize every secret.
    """
    for pattern in _CREDENTIALS:  # compiled on first use, to keep the import fast
        text = re.sub(pattern, r"\1***", text)
    return text


def escape(text: str) -> str:
    """Replace non-printable characters, including newlines, with JSON escapes.

    Stored text is untrusted and could otherwise forge rows or control the terminal. Compact JSON keeps its meaning.
    """
    if text.isprintable():
        return text
    return "".join(char if char.isprintable() else json.dumps(char)[1:-1] for char in text)
