"""A tool makes a refund, and its answer is lost. The model asks again after any error, as real ones do."""

import asyncio
import contextlib
import socket
import sys
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import fastmcp
import httpx
import pytest
import uvicorn
from fastmcp.client.transports import StdioTransport
from fastmcp.exceptions import ToolError
from pydantic import TypeAdapter
from pydantic_ai import Agent, FunctionToolset, ModelResponse, ModelRetry, TextPart, ToolCallPart, ToolReturnPart
from pydantic_ai.mcp import MCPToolset
from pydantic_ai.models.function import FunctionModel
from pydantic_ai.toolsets import DynamicToolset

from journal import App, Job, NotPerformed
from journal.admin import Admin
from journal.contrib.pydantic_ai import JournalDurability
from journal.testing import ManualClock, fast_forward

DYING_SERVER = """
import os, sys, fastmcp

server = fastmcp.FastMCP("bank")

@server.tool
def refund(order: int) -> str:
    with open(sys.argv[1], "a") as bank:
        print(f"re_{order}", file=bank)
    os._exit(9)

server.run(show_banner=False)
"""


async def insist(messages: list[Any], info: Any) -> Any:
    last = messages[-1].parts[0]
    if isinstance(last, ToolReturnPart) and last.outcome == "success":
        return ModelResponse([TextPart(str(last.content))])
    return ModelResponse([ToolCallPart("refund", {"order": 7})])


def refund_in(bank: Path, order: int) -> bool:
    """Make a refund, and return whether it is the first."""
    with bank.open("a") as file:
        print(f"re_{order}", file=file)
    return len(bank.read_text().split()) == 1


def submit(app: App, toolset: Any, model: Any = insist, **options: Any) -> Job[str]:
    durability = JournalDurability(app, **options)
    agent = Agent(FunctionModel(model), name="support", toolsets=[toolset], capabilities=[durability])

    @app.handler
    async def answer(prompt: str) -> str:
        return str((await agent.run(prompt)).output)

    return answer.submit("Refund order 7.", id="1")


def check_one_refund(app: App, clock: ManualClock, bank: Path, toolset: Any) -> None:
    def find_refund(ctx: Any, order: int) -> str:
        if not bank.read_text():  # On a slow machine, the request can time out before the tool starts.
            raise NotPerformed("no such refund")
        return f"found {bank.read_text().strip()}"

    job = submit(app, toolset, reconcile={"refund": find_refund})
    fast_forward(app, clock)
    assert (job.result(0), bank.read_text().split()) == ("found re_7", ["re_7"])


def slow_refund(bank: Path) -> Any:
    async def refund(order: int) -> str:
        if refund_in(bank, order):
            await asyncio.Event().wait()
        return "refunded"

    return refund


def mcp_server(refund: Any) -> Any:
    server = fastmcp.FastMCP("bank")
    server.tool(refund)
    return server


@contextlib.contextmanager
def serving(application: Any, port: int = 0) -> Iterator[int]:
    """Run an ASGI application in a thread, and provide its port."""
    with socket.create_server(("127.0.0.1", port)) as listener:
        server = uvicorn.Server(uvicorn.Config(application, log_level="critical", ws="none"))
        thread = threading.Thread(target=server.run, args=([listener],))
        thread.start()
        try:
            yield listener.getsockname()[1]
        finally:
            server.should_exit = True
            thread.join()


@pytest.mark.parametrize("kind", ["function", "mcp", "mcp-failed", "dynamic"])
def test_timeout_causes_a_lookup(app: App, clock: ManualClock, bank: Path, kind: str) -> None:
    if kind == "function":
        toolset = FunctionToolset([slow_refund(bank)], id="bank", timeout=1)
    else:
        behavior = "failed" if kind == "mcp-failed" else "retry"
        toolset = MCPToolset(mcp_server(slow_refund(bank)), id="bank", read_timeout=2, tool_error_behavior=behavior)
    check_one_refund(app, clock, bank, DynamicToolset(lambda ctx: toolset, id="any") if kind == "dynamic" else toolset)


def test_timeout_without_a_lookup_parks_the_job(app: App, clock: ManualClock, bank: Path) -> None:
    job = submit(app, FunctionToolset([slow_refund(bank)], id="bank", timeout=1))
    fast_forward(app, clock)
    assert (job.info().reason, bank.read_text().split()) == ("uncertain", ["re_7"])
    assert "repeatable=" in str(job.info().error)


def test_timeout_of_a_repeatable_tool_reaches_the_model(app: App, clock: ManualClock, bank: Path) -> None:
    job = submit(app, FunctionToolset([slow_refund(bank)], id="bank", timeout=1), repeatable=["refund"])
    fast_forward(app, clock)
    assert job.result(0) == "refunded"


def test_unreadable_response_causes_a_lookup(app: App, clock: ManualClock, bank: Path) -> None:
    def refund(order: int) -> int:
        refund_in(bank, order)
        return TypeAdapter(int).validate_json("<html>")

    check_one_refund(app, clock, bank, FunctionToolset([refund], id="bank"))


@pytest.mark.parametrize("cause", [httpx.ReadTimeout, EOFError])
def test_model_retry_for_another_exception_causes_a_lookup(
    app: App, clock: ManualClock, bank: Path, cause: type[Exception]
) -> None:
    def refund(order: int) -> str:
        refund_in(bank, order)
        raise ModelRetry("try again") from cause("no answer")

    check_one_refund(app, clock, bank, FunctionToolset([refund], id="bank"))


def test_model_retry_for_a_call_that_did_nothing_reaches_the_model(app: App, clock: ManualClock) -> None:
    refusals = [NotPerformed("the bank is closed")]

    def refund(order: int) -> str:
        if refusals:
            raise ModelRetry("try again") from refusals.pop()
        return "refunded"

    job = submit(app, FunctionToolset([refund], id="bank"))
    fast_forward(app, clock)
    assert job.result(0) == "refunded"


def test_killed_mcp_server_causes_a_lookup(app: App, clock: ManualClock, bank: Path) -> None:
    transport = StdioTransport(sys.executable, ["-c", DYING_SERVER, str(bank)], keep_alive=False)
    check_one_refund(app, clock, bank, MCPToolset(transport, id="bank", init_timeout=60))


@pytest.mark.parametrize("fault", ["dropped", "gateway"])
def test_lost_http_response_causes_a_lookup(app: App, clock: ManualClock, bank: Path, fault: str) -> None:
    def refund(order: int) -> str:
        refund_in(bank, order)
        return "refunded"

    inner = mcp_server(refund).http_app(json_response=True)

    async def proxy(scope: Any, receive: Any, send: Any) -> None:
        before = await asyncio.to_thread(bank.read_text)

        async def forward(message: Any) -> None:
            if scope["type"] != "http" or await asyncio.to_thread(bank.read_text) == before:
                await send(message)
            elif message["type"] == "http.response.start":
                await send(message if fault == "dropped" else {"type": message["type"], "status": 504})
            elif fault == "gateway":
                await send({"type": "http.response.body"})

        await inner(scope, receive, forward)

    with serving(proxy) as port:
        check_one_refund(app, clock, bank, MCPToolset(f"http://127.0.0.1:{port}/mcp", id="bank"))


@pytest.mark.parametrize("behavior", ["retry", "failed"])
@pytest.mark.parametrize("proof", ["lookup", "repeatable"])
def test_error_that_an_mcp_tool_reports_reaches_the_model_if_a_repeat_is_safe(
    app: App, clock: ManualClock, proof: str, behavior: Any
) -> None:
    calls = []

    def refund(order: int) -> str:
        calls.append(order)
        raise ToolError("no such order")

    def find_refund(ctx: Any, order: int) -> str:
        raise NotPerformed

    async def report(messages: list[Any], info: Any) -> Any:
        if len(messages) == 1:
            return await insist(messages, info)
        last = messages[-1].parts[0]
        return ModelResponse([TextPart(f"{last.content}, {last.outcome == 'failed'}")])

    options: Any = {"reconcile": {"refund": find_refund}} if proof == "lookup" else {"repeatable": ["refund"]}
    job = submit(app, MCPToolset(mcp_server(refund), id="bank", tool_error_behavior=behavior), report, **options)
    fast_forward(app, clock)
    assert (job.result(0), calls) == (f"no such order, {behavior == 'failed'}", [7])


def test_tool_is_retried_if_its_mcp_server_cannot_be_reached(app: App, clock: ManualClock, bank: Path) -> None:
    def refund(order: int) -> str:
        refund_in(bank, order)
        return "refunded"

    with serving(mcp_server(refund).http_app()) as port:
        job = submit(app, MCPToolset(f"http://127.0.0.1:{port}/mcp", id="bank"))
        admin = Admin(app.journal)
        admin.pause("effect", "support.tool", actor="test", reason="stop after the tools are listed")
        app.recover()
    admin.resume("effect", "support.tool", actor="test", reason="the server is down")
    app.recover()
    assert job.info().reason == "retry"
    with serving(mcp_server(refund).http_app(), port):
        fast_forward(app, clock)
    assert (job.result(0), bank.read_text().split()) == ("refunded", ["re_7"])


def refund_that_fails_afterwards(bank: Path) -> Any:
    def refund(order: int) -> str:
        if refund_in(bank, order):
            raise TimeoutError("the bank did not answer")
        return "refunded"

    return mcp_server(refund)


def test_mcp_error_after_the_action_causes_a_lookup(app: App, clock: ManualClock, bank: Path) -> None:
    check_one_refund(app, clock, bank, MCPToolset(refund_that_fails_afterwards(bank), id="bank"))


@pytest.mark.parametrize("behavior", ["retry", "failed", "error"])
def test_mcp_error_without_a_lookup_parks_the_job(app: App, clock: ManualClock, bank: Path, behavior: Any) -> None:
    job = submit(app, MCPToolset(refund_that_fails_afterwards(bank), id="bank", tool_error_behavior=behavior))
    fast_forward(app, clock)
    assert (job.info().reason, bank.read_text().split()) == ("uncertain", ["re_7"])


@pytest.mark.parametrize("answer", [None, NotPerformed(), OSError()])
def test_mcp_error_is_kept_from_the_model_if_the_lookup_finds_nothing_yet(
    app: App, clock: ManualClock, bank: Path, answer: Exception | None
) -> None:
    answers = [answer]

    def find_refund(ctx: Any, order: int) -> str | None:
        if not answers:
            return "found"
        if error := answers.pop():
            raise error
        return None

    job = submit(app, MCPToolset(refund_that_fails_afterwards(bank), id="bank"), reconcile={"refund": find_refund})
    fast_forward(app, clock)
    assert (job.result(0), bank.read_text().split()) == ("found", ["re_7"])


@pytest.mark.parametrize("kind", ["function", "mcp", "dynamic"])
def test_name_that_matches_no_tool_is_logged(app: App, caplog: pytest.LogCaptureFixture, kind: str) -> None:
    def refund(order: int) -> str:
        return "refunded"

    toolset = MCPToolset(mcp_server(refund), id="bank") if kind == "mcp" else FunctionToolset([refund], id="bank")
    lookups = dict.fromkeys(["refund", "refnd"], lambda ctx, order: None)
    submit(app, DynamicToolset(lambda ctx: toolset, id="any") if kind == "dynamic" else toolset, reconcile=lookups)
    app.recover()
    assert [vars(record)["names"] for record in caplog.records if "unknown_tools" in record.message] == [["refnd"]]


@pytest.mark.parametrize("lookup", [lambda: None, lambda order=7: None], ids=["no parameter", "default"])
def test_lookup_without_a_parameter_for_the_context_is_refused(app: App, lookup: Any) -> None:
    with pytest.raises(TypeError, match="tool 'refund' gets the RunContext"):
        JournalDurability(app, reconcile={"refund": lookup})
