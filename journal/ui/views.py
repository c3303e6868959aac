"""The pages and actions. Each reads a bounded number of finished jobs.

Names and keys may contain any character, so they are passed in the query string. A key is encoded as JSON.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping
from typing import Any, Final

import msgspec
from starlette.applications import Starlette
from starlette.concurrency import run_in_threadpool
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

import journal
from journal._codec.depth import check_json_depth
from journal._codec.errors import ValueRejectedError
from journal.admin import Admin, EffectDetail
from journal.ui.rendering import build_url, to_json
from journal.ui.security import error_page, page, read_form, root_of

Fields = Mapping[str, str]

_PAGE_ROWS: Final = 50
_OVERVIEW_ROWS: Final = 5
_SEARCHED_EFFECTS_MAX: Final = 500
"""The most effects whose arguments a search reads.

Arguments have no index, so a search scans only the effects that need attention.
"""
_PERIODS: Final = {"1h": 3_600, "6h": 21_600, "24h": 86_400, "7d": 604_800}
_STALE: Final = "This page is out of date, so nothing was changed. Reload it and check again."


class Site:
    """Connects the views to a journal."""

    def __init__(self, source: journal.App | journal.Journal, allow_writes: bool) -> None:
        self._source, self._allow_writes = source, allow_writes

    def router(self) -> Starlette:
        """Return the application, without access checks."""
        routes = [
            self._page("/", "overview", _overview),
            self._page("/jobs", "jobs", _jobs),
            self._page("/job", "job", _job),
            self._page("/effects", "effects", _effects),
            self._page("/effect", "effect", _effect),
            self._page("/search", "search", _search),
            self._action("/job", _change_job),
            self._action("/effect", _resolve),
        ]
        return Starlette(routes=routes, exception_handlers={HTTPException: error_page})

    def _admin(self) -> Admin:
        return Admin(self._source.journal if isinstance(self._source, journal.App) else self._source)

    def _page(self, path: str, name: str, view: Callable[[Admin, Fields], dict[str, Any]]) -> Route:
        def endpoint(request: Request) -> Response:
            query = {field: value for field, value in request.query_params.items() if value}
            with _http_errors():
                admin = self._admin()
                values, status = view(admin, query), admin.status()
            return page(
                request,
                f"{name}.html",
                path=path,
                query=query,
                status=status,
                now=status.at,
                location=admin.journal.path,
                actor=request.scope["journal.actor"],
                allow_writes=self._allow_writes,
                **values,
            )

        return Route(path, endpoint)

    def _action(self, path: str, act: Callable[..., None]) -> Route:
        async def endpoint(request: Request) -> Response:
            if not self._allow_writes:
                raise HTTPException(403, "This site is read-only.")
            form, query = await read_form(request), dict(request.query_params)
            with _http_errors():
                options = {
                    "actor": request.scope["journal.actor"],
                    "reason": _required(form, "reason"),
                    "expected_position": _decode(form, "position", int),
                }
                await run_in_threadpool(lambda: act(self._admin(), query, form, **options))
            return RedirectResponse(build_url(root_of(request) + path, query | {"done": form["action"]}), 303)

        return Route(path, endpoint, methods=["POST"])


def _overview(admin: Admin, query: Fields) -> dict[str, Any]:
    period = query.get("period", "1h")
    if period not in _PERIODS:
        raise ValueError(f"period must be one of {', '.join(_PERIODS)}, not {period!r}")
    return {
        "effects": admin.attention(limit=_OVERVIEW_ROWS),
        "parked": admin.jobs(status="parked", limit=_OVERVIEW_ROWS).jobs,
        "activity": admin.activity(_PERIODS[period], points=30),
        "periods": _PERIODS,
        "period": period,
    }


def _jobs(admin: Admin, query: Fields) -> dict[str, Any]:
    filters = {name: query.get(name) for name in ("handler", "status", "id")}
    return {"page": admin.jobs(**filters, after=query.get("after"), limit=_PAGE_ROWS), "filters": filters}


def _job(admin: Admin, query: Fields) -> dict[str, Any]:
    return {"detail": admin.job(_required(query, "handler"), _required(query, "id"))}


def _effects(admin: Admin, query: Fields) -> dict[str, Any]:
    after = _key(query, "after") if "after" in query else None
    if "all" in query:
        found = _details(admin, admin.journal.effects(after=after, limit=_PAGE_ROWS + 1))
    else:
        found = admin.attention(name=query.get("name"), after=after, limit=_PAGE_ROWS + 1)
    return {"effects": found[:_PAGE_ROWS], "after": to_json(found[-2].record.key) if found[_PAGE_ROWS:] else None}


def _effect(admin: Admin, query: Fields) -> dict[str, Any]:
    key = _key(query, "key")
    if (effect := admin.effect(key)) is None:
        raise HTTPException(404, f"No effect has the key {to_json(key)}.")
    return {"effect": effect, "history": admin.journal.history(key)}


def _search(admin: Admin, query: Fields) -> dict[str, Any]:
    jobs, effects = [], []
    if text := query.get("q", "").strip():
        with contextlib.suppress(ValueError):  # The text may be too long for an ID.
            jobs = admin.jobs(id=text, limit=_PAGE_ROWS).jobs
        effects = [
            each
            for each in admin.attention(limit=_SEARCHED_EFFECTS_MAX)
            if text.casefold()
            in to_json([each.record.key, each.record.error, each.arguments, each.operation]).casefold()
        ]
        prefixes: list[journal.Key] = [text, (text,)]
        with contextlib.suppress(ValueError):
            prefixes.append(_key(query, "q"))
        for prefix in prefixes:
            effects += _details(admin, admin.journal.effects(prefix=prefix, limit=_PAGE_ROWS + 1))
    unique = list({each.record.key: each for each in effects}.values())
    return {"jobs": jobs, "effects": unique[:_PAGE_ROWS], "has_more": len(unique) > _PAGE_ROWS}


def _change_job(admin: Admin, query: Fields, form: Fields, **options: Any) -> None:
    action = _required(form, "action")
    if action not in ("retry", "cancel"):
        raise ValueError(f"action must be retry or cancel, not {action!r}")
    change = admin.retry if action == "retry" else admin.cancel
    if not change(_required(query, "handler"), _required(query, "id"), **options):
        raise HTTPException(409, _STALE)


def _resolve(admin: Admin, query: Fields, form: Fields, **options: Any) -> None:
    outcome: journal.Accepted[Any] | journal.NotPerformed | journal.Uncertain
    match action := _required(form, "action"):
        case "accepted":
            outcome = journal.Accepted(_decode(form, "result", Any))
        case "resend" | "not-performed":
            outcome = journal.NotPerformed(options["reason"])
        case "uncertain":
            outcome = journal.Uncertain()
        case _:
            raise ValueError(f"action must be accepted, resend, not-performed or uncertain, not {action!r}")
    try:
        admin.resolve(_key(query, "key"), outcome, resend=action == "resend", **options)
    except journal.errors.EffectConflictError as error:
        if error.record and error.record.position != options["expected_position"]:
            raise HTTPException(409, _STALE) from error
        raise


def _details(admin: Admin, records: Iterator[journal.EffectRecord]) -> list[EffectDetail]:
    return [detail for record in records if (detail := admin.effect(record.key))]


def _required(fields: Fields, name: str) -> str:
    if not fields.get(name):
        raise ValueError(f"the {name} is required")
    return fields[name]


def _decode(fields: Fields, name: str, annotation: Any) -> Any:
    text = _required(fields, name)
    try:
        check_json_depth(text.encode())
        return msgspec.json.decode(text, type=annotation)
    except (msgspec.DecodeError, ValueRejectedError) as error:
        raise ValueError(f"the {name} {fields[name]!r} is invalid: {error}") from error


def _key(fields: Fields, name: str) -> Any:
    return _decode(fields, name, str | tuple[str | int, ...])


@contextlib.contextmanager
def _http_errors() -> Iterator[None]:
    try:
        yield
    except (journal.errors.JobNotFoundError, journal.errors.EffectPrunedError) as error:
        raise HTTPException(404, str(error)) from error
    except journal.errors.JobConflictError as error:
        raise HTTPException(409, _STALE) from error
    except (journal.errors.EffectConflictError, journal.errors.EffectInFlightError) as error:
        raise HTTPException(409, str(error)) from error
    except (journal.errors.JournalError, OSError) as error:
        raise HTTPException(503, str(error)) from error
    except (ValueError, TypeError) as error:
        raise HTTPException(400, str(error)) from error
