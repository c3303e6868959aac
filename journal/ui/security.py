"""Checks every request before it reaches a view."""

from __future__ import annotations

import inspect
import re
import secrets
from collections.abc import Callable, Collection
from typing import Any, Final
from urllib.parse import parse_qsl, quote

from starlette.concurrency import run_in_threadpool
from starlette.datastructures import MutableHeaders
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import HTMLResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from journal.ui.rendering import SCRIPT, STYLE, TEMPLATES, source_hash

_FORM_BYTES_MAX: Final = 1 << 20
"""The size limit for a form, far above normal input.

A limit is needed because the login form is read before authentication.
"""
_HEADERS: Final = {
    "Content-Security-Policy": (
        f"default-src 'none'; style-src {source_hash(STYLE)}; script-src {source_hash(SCRIPT)}; img-src data:; "
        "connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
    ),
    "Cache-Control": "no-store",
    "Cross-Origin-Opener-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "same-origin",  # With no-referrer, browsers send forms with `Origin: null`.
    "X-Content-Type-Options": "nosniff",
}


class Guard:
    """Middleware that checks the host, the origin and the operator, and adds security headers."""

    def __init__(self, app: ASGIApp, authorize: Callable[[Request], Any], hosts: Collection[str]) -> None:
        if isinstance(hosts, str):
            raise TypeError(f"allowed_hosts must be a list, such as [{hosts!r}]")
        for host in hosts:
            if not re.fullmatch(r"[\w.-]+|(\w*:){2,}[\w.]*", host):
                raise ValueError(f"invalid host {host!r}. Pass a name or address without a scheme, port or wildcard.")
        self._app, self._authorize = app, authorize
        self._hosts = {url_host(host).lower() for host in hosts}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle one ASGI connection."""
        if scope["type"] != "http":  # The router handles lifespan events and rejects WebSockets.
            await self._app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                MutableHeaders(scope=message).update(_HEADERS)
            await send(message)

        request = Request(scope, receive)
        try:
            responder = await self._check(request)
        except HTTPException as error:
            responder = error_page(request, error)
        await responder(scope, receive, send_with_headers)

    async def _check(self, request: Request) -> ASGIApp:
        host = request.headers.get("host", "").lower()
        if re.sub(r":\d+$", "", host) not in self._hosts:
            raise HTTPException(400, f"The host {host!r} is not allowed. Add it with --allow-host or allowed_hosts.")
        if request.method not in ("GET", "HEAD") and not _is_same_origin(request, host):
            raise HTTPException(403, "The request did not come from a page of this site.")
        verdict = await run_in_threadpool(self._authorize, request)
        verdict = await verdict if inspect.isawaitable(verdict) else verdict
        if isinstance(verdict, Response):
            return verdict
        if not verdict:
            raise HTTPException(403, "You are not authorized to make this request.")
        if not isinstance(verdict, str):
            raise TypeError(f"authorize must return the operator's name, a Response or None, not {verdict!r}")
        request.scope["journal.actor"] = verdict
        return self._app


class TokenLogin:
    """The `authorize` callback of `journal ui`, which exchanges a random token for a session cookie.

    The link has the token in its fragment, which browsers omit from requests and referrers. The page's script removes
    the fragment and posts the token.
    """

    def __init__(self, actor: str, port: int) -> None:
        self.token = secrets.token_urlsafe()
        self._session = secrets.token_urlsafe()
        self._actor = actor
        self._cookie = f"journal-ui-{port}"  # All ports of a host share cookies.

    async def __call__(self, request: Request) -> str | Response:
        """Return the operator's name, or the next step of the login."""
        if request.method == "POST" and request.url.path == "/login":
            if not secrets.compare_digest((await read_form(request)).get("token", "").encode(), self.token.encode()):
                raise HTTPException(403, "The token is not valid. It changes each time journal ui starts.")
            response = Response(status_code=303, headers={"Location": "/"})
            is_secure = request.url.scheme == "https"
            response.set_cookie(self._cookie, self._session, httponly=True, samesite="strict", secure=is_secure)
            return response
        if secrets.compare_digest(request.cookies.get(self._cookie, "").encode(), self._session.encode()):
            return self._actor
        return page(request, "login.html", 403)


def _is_same_origin(request: Request, host: str) -> bool:
    """Return whether `Sec-Fetch-Site` or `Origin` shows that the request came from this site.

    This CSRF check follows Go's `http.CrossOriginProtection`, but also rejects a request that has neither header.
    """
    if site := request.headers.get("sec-fetch-site"):
        return site == "same-origin"
    return request.headers.get("origin") in (f"http://{host}", f"https://{host}")


def url_host(host: str) -> str:
    """Put an IPv6 address in brackets."""
    return f"[{host}]" if ":" in host else host


async def read_form(request: Request) -> dict[str, str]:
    """Read a URL-encoded form of bounded size. Values are stripped."""
    body = bytearray()
    async for chunk in request.stream():
        body += chunk
        if len(body) > _FORM_BYTES_MAX:
            raise HTTPException(413, f"The form is larger than {_FORM_BYTES_MAX:,} bytes.")
    return {name: value.strip() for name, value in parse_qsl(body.decode(errors="replace"))}


def root_of(request: Request) -> str:
    """Return the prefix under which the UI is mounted."""
    return quote(request.scope.get("root_path", "").rstrip("/"))


def page(request: Request, template: str, code: int = 200, **values: Any) -> Response:
    """Render a template."""
    return HTMLResponse(TEMPLATES.get_template(template).render(root=root_of(request), **values), code)


def error_page(request: Request, error: Any) -> Response:
    """Render an `HTTPException`."""
    response = page(request, "error.html", error.status_code, error=error)
    response.headers.update(error.headers or {})
    return response
