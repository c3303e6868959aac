"""Uses the pages as a browser without scripts would."""

import asyncio
import functools
import re
from collections.abc import Iterator
from urllib.parse import parse_qsl, urldefrag, urlencode, urljoin
from xml.etree.ElementTree import Element, fromstring

import httpx

import journal
from journal.ui import create_app

OPERATOR = "olga"
REASON = "checked with the provider"
_ORIGIN = "http://localhost"
_VOID = ("br", "hr", "img", "input", "link", "meta", "wbr")


class Browser:
    """Sends all requests from one event loop. Starlette's `TestClient` would start a loop and two threads for each."""

    def __init__(self, j: journal.Journal) -> None:
        self._j = j
        self._loop = asyncio.Runner()

    @functools.cached_property
    def _transport(self) -> httpx.ASGITransport:
        return httpx.ASGITransport(create_app(self._j, authorize=lambda _: OPERATOR, allow_writes=True))

    def close(self) -> None:
        self._loop.close()

    def _send(self, method: str, url: str, data: dict[str, str] | None = None) -> httpx.Response:
        async def send() -> httpx.Response:
            request = httpx.Request(method, _ORIGIN + url, data=data, headers={"Origin": _ORIGIN})
            response = await self._transport.handle_async_request(request)
            await response.aread()
            return response

        return self._loop.run(send())

    def fetch(self, url: str, fails_with: str | None = None) -> str:
        """Return the HTML of a page, which must work unless it is expected to show that error."""
        response = self._send("GET", url)
        assert response.status_code == (503 if fails_with else 200), (url, re.findall("id=.message.*", response.text))
        assert fails_with is None or fails_with in response.text
        return response.text

    def get(self, url: str) -> Element:
        return _parse(self.fetch(url))

    def post(self, form: Element, **checked: str) -> str:
        """Submit a form, and return the address to which that leads."""
        response = self._send(
            "POST", form.attrib["action"], fields_of(form) | checked | {"reason": REASON, "result_type": "none"}
        )
        assert response.status_code == 303, (form.attrib, re.findall("id=.message.*", response.text))
        return response.headers["Location"]


def _parse(html: str) -> Element:
    """Return a tree that can be searched with XPath. Reading a page as XML is far faster than `html.parser`."""
    body = html[html.index("<body>") : html.index("</html>")]
    return fromstring(re.sub("<[a-z][^>]*>", lambda tag: _as_xml(tag[0]), body))


@functools.cache
def _as_xml(tag: str) -> str:
    """Give each attribute of a start tag a value, and close the tag if it has no content."""
    (name, _), *attributes = re.findall(r'([\w-]+)(?:="([^"]*)")?', tag)
    pairs = "".join(f' {attribute}="{value}"' for attribute, value in attributes)
    return f"<{name}{pairs}{'/' if name in _VOID or tag.endswith('/>') else ''}>"


def squeeze(text: str) -> str:
    return " ".join(text.split())


def text_of(element: Element) -> str:
    return squeeze("".join(element.itertext()))


def prose_of(element: Element) -> str:
    """Return the text of an element without the commands in it."""
    text = text_of(element)
    for command in (each.attrib["data-command"] for each in element.iter() if "data-command" in each.attrib):
        text = text.replace(squeeze(command), "")
    return squeeze(text)


def fields_of(form: Element) -> dict[str, str]:
    """Return what a browser would send if the operator selected all rows, and kept a choice or else made the first."""
    inputs = list(form.iter("input"))
    chosen = [each for each in inputs if each.get("type") in ("hidden", "radio") or each.get("name") == "all"]
    checked = [each for each in inputs if "checked" in each.attrib]
    return {each.attrib["name"]: each.get("value", "on") for each in [*reversed(chosen), *checked]}


def target_of(form: Element, **typed: str) -> str:
    """Return the address that a GET form opens."""
    return f"{form.attrib['action']}?{urlencode(fields_of(form) | typed)}"


def destination_of(url: str) -> tuple[str, frozenset[tuple[str, str]]]:
    """Return what an address shows, whether it's that of a link or a form, and whichever page it leads back to."""
    path, _, query = url.partition("?")
    fields = dict(parse_qsl(query))
    fields |= parse_qsl(fields.pop("kept", ""))
    fields.pop("back", None)
    return path, frozenset(fields.items())


def links_of(page: Element, url: str, typed: dict[str, str]) -> Iterator[str]:
    """Yield the address of each link and GET form of the page at `url`. `typed` has the text for each field."""
    for link in page.iter("a"):
        yield urldefrag(urljoin(url, link.attrib["href"])).url
    for form in (each for each in page.iter("form") if each.get("method") != "post"):
        names = (each.attrib["name"] for each in form.iter("input") if each.get("type") in (None, "text", "search"))
        yield target_of(form, **{name: typed[name] for name in names})
