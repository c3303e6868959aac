"""Connection URLs. No message quotes a URL, because a malformed one can have its password in any part."""

from __future__ import annotations

import contextlib
import re
from dataclasses import dataclass, field
from typing import Any, Final
from urllib.parse import quote, unquote

import psycopg
from psycopg.conninfo import conninfo_to_dict

FAILOVER_MODES: Final = ("detect", "lossless", "unchecked")
FSYNC_MODES: Final = ("required", "unchecked")
_SERVER_LISTS: Final = ("host", "hostaddr", "port")
"""The parameters that can list several servers. If one is repeated, libpq uses only its last value."""
_SHOWN_PARAMETERS: Final[tuple[str, ...]] = (
    "user",
    "hostaddr",
    "service",
    "passfile",
    "target_session_attrs",
    "channel_binding",
    "require_auth",
    "gssencmode",
    "sslmode",
    "sslnegotiation",
    "sslrootcert",
    "sslcert",
    "sslcertmode",
    "sslkey",
    "sslcrl",
    "sslcrldir",
    "sslsni",
    "ssl_min_protocol_version",
    "ssl_max_protocol_version",
)
"""The parameters that a suggested command keeps. Any other may be a secret, including one that libpq adds later."""


@dataclass(frozen=True)
class Address:
    """A parsed URL. `location` is a URL without credentials, and `parameters` are those of libpq."""

    location: str
    schema: str
    failover: str
    fsync: str
    parameters: dict[str, Any] = field(repr=False)

    def without_secrets(self) -> str:
        """Return `location` with the user, and with the options that decide how to connect."""
        in_location = _locating_parameters(self.parameters)
        shown = {
            name: self.parameters[name]
            for name in _SHOWN_PARAMETERS
            if name in self.parameters and name not in in_location
        }
        if self.failover != "detect":
            shown["failover"] = self.failover
        if self.fsync != "required":
            shown["fsync"] = self.fsync
        return self.location + _more_query(shown)

    def qualify(self, sql: str) -> str:
        """Replace `:schema` with the quoted name of the schema."""
        return sql.replace(":schema", f'"{self.schema}"')


def parse_url(url: str) -> Address:
    """Parse a libpq URL that may also have the query parameters `schema`, `failover` and `fsync`.

    Raises:
        ValueError: The URL or an option is invalid, or an option has two different values.
    """
    if "\r" in url or "\n" in url:
        raise ValueError("the URL contains a line break. Remove it, and check the file that the URL came from")
    rest = url.partition("://")[2]
    base, _, query = rest.partition("?")
    options: dict[str, str] = {}
    others = []
    for item in filter(None, query.split("&")):
        name, _, value = item.partition("=")
        if name in _SERVER_LISTS and options.setdefault(name, unquote(value)) != unquote(value):
            raise ValueError(
                f"the URL has two different values for {name}, and only the last would be used. "
                "To list several servers, separate them with commas, as in postgresql://db1:5432,db2:5432/shop"
            )
        if name not in ("schema", "failover", "fsync"):
            others.append(item)
        elif name in options and options[name] != unquote(value):
            raise ValueError(f"the URL has two different values for {name}. Give only one of them")
        else:
            options[name] = unquote(value)

    parameters: dict[str, Any] | None = None
    # After a wrong separator, as in `/shop&password=...`, the password would be part of a name that messages show.
    has_stray_password = "password=" in base or re.search(r"=[^&]*password=", query)
    if not has_stray_password and not re.search(r"[@/?].*@|\x00", rest, re.DOTALL):
        with contextlib.suppress(psycopg.Error, UnicodeError):  # libpq's message quotes the password
            parameters = conninfo_to_dict(f"postgresql://{base}?{'&'.join(others)}")
    if parameters is None or not re.fullmatch(r"(\d{0,5},)*\d{0,5}", parameters.get("port", "")):
        raise ValueError(
            "invalid PostgreSQL URL. Use postgresql://user:password@host:port/database?schema=name, check the names "
            "of the query parameters, and percent-encode any of @ / ? & % in a value"
        )

    schema = options.get("schema", "journal")
    failover = options.get("failover", "detect")
    fsync = options.get("fsync", "required")
    if not re.fullmatch(r"(?!pg_)[A-Za-z0-9_-]{1,63}", schema):
        raise ValueError(
            f"schema must be 1 to 63 ASCII letters, digits, _ or -, without the prefix pg_, not {schema!r}"
        )
    if failover not in FAILOVER_MODES:
        raise ValueError(f"failover must be one of {', '.join(FAILOVER_MODES)}, not {failover!r}")
    if fsync not in FSYNC_MODES:
        raise ValueError(f"fsync must be one of {', '.join(FSYNC_MODES)}, not {fsync!r}")
    hosts, ports = (parameters.get(name, "").split(",") for name in ("host", "port"))
    servers = ",".join(
        (f"[{host}]" if ":" in host else quote(host, safe="")) + (port and f":{port}")
        for host, port in zip(hosts, ports * len(hosts), strict=False)
    )
    location = f"postgresql://{servers}/{quote(parameters.get('dbname', ''))}?schema={schema}"
    location += _more_query(_locating_parameters(parameters))
    return Address(location=location, schema=schema, failover=failover, fsync=fsync, parameters=parameters)


def _locating_parameters(parameters: dict[str, Any]) -> dict[str, str]:
    """Return the parameters that choose the database, apart from `host`, `port` and `dbname`."""
    names = ["service", "hostaddr"]
    if "dbname" not in parameters:  # It defaults to the name of the user.
        names.append("user")
    return {name: parameters[name] for name in names if name in parameters}


def _more_query(parameters: dict[str, str]) -> str:
    return "".join(f"&{name}={quote(value, safe='')}" for name, value in parameters.items())
