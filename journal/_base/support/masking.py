"""Finds and masks credentials and email addresses in a text."""

import re
from collections.abc import Iterable, Iterator
from typing import Final

from journal._base.support.hidden_secrets import find_secrets

_ASSIGNMENT: Final = r"""(?:\\?["'])?[ ]?[=:][ ]*+"""
_QUOTED: Final = r"""b?"(?:\\.|[^"\\\n])*+"?|b?'(?:\\.|[^'\\\n])*+'?|\\"[^"\n]*+"?"""
_SCHEME: Final = r"(?<!postgres)(?<!postgresql):\\?/\\?/"
"""The end of a URL's scheme. The path of a PostgreSQL URL stays, because it identifies a journal."""
_URL_REST: Final = r"""[^\s"<>]*[^\s"<>'\\)\],.;:]"""
"""The rest of a URL, without the punctuation that follows it."""
_UNTIL_HOST: Final = r"(?!\d{1,5}/)(?:(?!://)\S)*(?=@)"
"""A URL's password, which may contain an unescaped "@", "/" or "#". Digits followed by "/" are a port."""
_ONLY_SCHEMA: Final = rf"schema=[\w-]{{1,63}}+(?!{_URL_REST})"
"""A query with nothing but a schema, as in the location of a PostgreSQL journal."""
_URL_COMPLAINTS: Final = (
    # httpx
    r"Invalid (?:port|IDNA hostname|IPv[46] address): ",
    r"Unknown scheme for proxy URL ",
    # The standard library
    r"nonnumeric port: ",
    r"Port could not be cast to integer value as ",
    r"(?:unknown url type:|proxy URL with no authority:|URL can't contain control characters\.) ",
    r"netloc (?=\\?')",
    # requests and urllib3
    r"""Failed to parse: (?=\\?["']|Name |\S*[:@])""",
    r"""(?:Invalid URL|No connection adapters were found for) (?=\\?["'])""",
    # libpq, psycopg and SQLAlchemy
    r"""(?:missing "=" after|unexpected spaces found in|invalid connection option|URI query parameter:|in URI:) """,
    r"""invalid integer value (?=\S+ for connection option "port")""",
    r"(?:resolve host|translate host name|int\(\) with base 10:) (?=\S*@)",
    r"Could not parse SQLAlchemy URL from string ",
)
"""The words after which a parser quotes a piece of a malformed URL. Any piece can be a password.

For example, the "#" in `http://ann:secret#1@host/` ends the authority early, which makes "secret" the port.
"""
MALFORMED_URL: Final = rf"({'|'.join(_URL_COMPLAINTS)}).++"
"""Covers the rest of the line, because not every parser escapes the quotation marks in a piece."""
_CREDENTIALS: Final = (
    MALFORMED_URL,
    # urllib takes any part of a password that is in brackets for an address.
    r"""()(?:'[^'\n]*+'|"[^"\n]*+")(?= does not appear to be an IPv4 or IPv6 address)""",
    rf"({_SCHEME})[^\s/?#]*(?=@)",
    rf"""({_SCHEME}[^\s/?#"]*+[/?#]){_URL_REST}""",
    # URLs without a host, as in a request line, a Location header, or an error from urllib3.
    rf"""((?:(?i:\b(?:ur[il]|location)){_ASSIGNMENT}b?["']?|\b(?:GET|HEAD|POST|PUT|PATCH|DELETE) )/){_URL_REST}""",
    rf"([\w/]\?)(?!{_ONLY_SCHEMA})(?=[\w%.-]++=){_URL_REST}",
    rf"((?:Redirect location:|header value:?) )(?:{_QUOTED})",
    r"((?:illegal chunk header|malformed chunk footer): ).++",  # h11 quotes a response's body
    r"(-----BEGIN [A-Z ]{0,20}PRIVATE KEY-----)(?s:.*?)(?=-----END|\Z)",
    rf"(://[^\s:/]*+:){_UNTIL_HOST}",
    rf"({_SCHEME})[^\s:/]*+:{_UNTIL_HOST}",
    r"(://)[\w-]{20,}+(?=[:@](?!\d))",
    rf"""(?i)((?:authorization|cookie){_ASSIGNMENT})(?:{_QUOTED}|[^\r\n]++)""",
    rf"""(?i)(["'](?:authorization|x-api-key)["'],[ ]?)(?:{_QUOTED})""",  # headers as a list of pairs
    rf"(?i)(\(b'(?:location|content-location|link|set-cookie)', )(?:{_QUOTED})",  # a response in httpcore's log
    r"(\b(?:[Bb]earer|Basic)[ ]++)(?![a-z]{1,15}(?:[\s.,]|$))[\w.~+/=-]++",
    (
        r"(?i)((?:pass(?:word|wd|phrase)|pwd|secret|token|signature|credential"
        r"|(?:api|access|account|private|secret)[-_ ]?key"
        rf"""|[?&](?:key|sig)){_ASSIGNMENT})(?:{_QUOTED}|[^\s&]++)"""
    ),
    # Prefixes of Stripe, OpenAI, Anthropic, GitHub, GitLab, Slack, AWS, Google and SendGrid keys, and of JWTs.
    r"(\b(?:[sr]k_(?:live|test)_|whsec_|gh[opsur]_|github_pat_|glpat-|xox[abprs]-))[\w-]++",
    r"(\b(?:sk-|AKIA|ASIA|AIza|SG\.|eyJ))[\w.-]{16,}+",
    r"(hooks\.slack\.com/services/|api\.telegram\.org/bot)[\w:/-]++",
)
"""Patterns for credentials, and for the parts of a URL that can hold one. Group 1 is kept, and the rest is masked.

To keep the running time linear, a pattern must not fail after scanning past the next place at which it could start.
"""

_AT_SIGN: Final = r"(?:@|%(?:25)?40|\\{1,2}u0040)"
_ADDRESS_PART: Final = (
    rf"(?:(?!{_AT_SIGN})"
    r"(?:[\w.%+!#$&~-]|[^\x00-\x7f\s]"  # Many scripts have marks that aren't word characters.
    r"|\\{1,2}(?=[xuU][0-9a-fA-F])"  # an escaped character
    r"|(?<=\w)(?<!\bb)\\?'(?=\w)))++"  # an apostrophe in a name, but not the start of a bytes literal
)
_WORD_OR_ADDRESS: Final = (
    rf"""(?P<mailbox>"\w[^"\n]{{0,63}}+"(?=@)|{_ADDRESS_PART})(?:{_AT_SIGN}(?=(?P<domain>{_ADDRESS_PART})))?"""
)
"""Also matches each ordinary word. If it failed there, the search would rescan the word from each of its letters."""
_DOMAIN: Final = r"(?!v?\d+\.(?:\d|x\b)).+?\.[^\d.]"
"""Tells a domain from a version, as in `left-pad@1.3.0-beta.rc`."""


def mask_credentials(text: str, secrets: Iterable[str] = ()) -> str:
    """Replace `secrets`, those that were passed to `hide`, and common forms of credentials, with `***`.

    This covers all of a URL but its scheme and host, authorization and cookie headers, values of names such as
    `password` or `api_key`, private keys, and tokens with well-known prefixes. It cannot recognize every secret.
    """
    return mask_spans(text, find_credentials(text, secrets))


def find_credentials(text: str, secrets: Iterable[str]) -> Iterator[tuple[int, int]]:
    """Yield the start and end of everything that `mask_credentials` masks."""
    yield from find_secrets(text, secrets)
    for pattern in _CREDENTIALS:  # compiled on first use, to keep the import fast
        yield from ((match.end(1), match.end()) for match in re.finditer(pattern, text))


def find_mailboxes(text: str, identifiers: str) -> Iterator[tuple[int, int]]:
    """Yield the start and end of the mailbox of each email address, unless `identifiers` has that address too."""
    known = {match["mailbox"] for match in _find_addresses(identifiers)}
    for match in _find_addresses(text):
        is_database_user = text.endswith(("postgres://", "postgresql://"), 0, match.start())
        if match["mailbox"] not in known and not is_database_user:
            yield match.span("mailbox")


def _find_addresses(text: str) -> Iterator[re.Match[str]]:
    if re.search(_AT_SIGN, text):
        for match in re.finditer(_WORD_OR_ADDRESS, text):
            if re.match(_DOMAIN, match["domain"] or ""):
                yield match


def mask_spans(text: str, spans: Iterable[tuple[int, int]]) -> str:
    """Replace all spans at once, because a secret that is partly masked would no longer be recognized."""
    kept: list[str] = []
    position = 0
    for start, end in sorted(spans):
        if start > position or not kept:
            kept.append(text[position:start])
        position = max(position, end)
    return "***".join([*kept, text[position:]])
