import asyncio
import base64
import dataclasses
import enum
import socket
import uuid
from pathlib import Path
from typing import Annotated, Any

import httpx
import ormsgpack
import pytest
from langchain_core.language_models import GenericFakeChatModel
from langchain_core.messages import AIMessage, ToolMessage
from langchain_core.runnables import RunnableConfig, RunnableLambda
from langchain_core.tools import InjectedToolCallId, ToolException, tool
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.checkpoint.sqlite import SqliteSaver
from langgraph.graph import MessagesState, StateGraph
from langgraph.prebuilt import InjectedState, ToolNode, ToolRuntime, tools_condition
from langgraph.types import Command, Send, interrupt

from journal import Accepted, App, EffectUncertainError, EffectUnresolvedError, NotPerformed, current_attempt
from journal.contrib import http
from journal.contrib.langgraph import at_most_once
from journal.errors import EffectConflictError
from journal.testing.processes import run_in_child
from tests.support.platforms import needs_fork

THREAD = {"configurable": {"thread_id": "1"}}
PROMPT = {"messages": ["Refund my orders."]}


def by_order(order: int) -> int:
    return order


def new_graph(refund: Any, checkpointer: Any, orders: tuple[int, ...] = (7,), *, uses_send: bool = False) -> Any:
    calls = [{"name": "refund", "args": {"order": order}, "id": uuid.uuid4().hex} for order in orders]
    model = GenericFakeChatModel(messages=iter([AIMessage("", tool_calls=calls)]))
    graph = StateGraph(MessagesState).set_entry_point("model")
    graph.add_node("model", lambda state: {"messages": [model.invoke(state["messages"])]})
    graph.add_node("tools", ToolNode([tool("refund", description="Refund an order.")(refund)]))
    graph.add_conditional_edges(
        "model",
        lambda state: [Send("tools", [call]) for call in state["messages"][-1].tool_calls] if uses_send else "tools",
    )
    return graph.compile(checkpointer)


def invoke(graph: Any, value: Any, is_async: bool = False) -> Any:
    if is_async:
        return asyncio.run(graph.ainvoke(value, THREAD, durability="sync"))
    return graph.invoke(value, THREAD, durability="sync")


def replies(state: Any) -> list[str]:
    return [message.content for message in state["messages"][2:]]


def approved_refund(order: int) -> str:
    return f"re_{order}" if interrupt(order) == "yes" else "declined"


async def approved_refund_async(order: int) -> str:
    return approved_refund(order)


@needs_fork
@pytest.mark.parametrize("is_integrated, refunds", [(False, 2), (True, 1)])
def test_refunds_after_sigkill(app: App, bank: Path, fatal_refund: Any, is_integrated: bool, refunds: int) -> None:
    if is_integrated:
        fatal_refund = at_most_once(app, once_per=by_order)(fatal_refund)
        fatal_refund.reconcile(lambda: bank.read_text().strip())

    def run(value: Any) -> Any:
        with SqliteSaver.from_conn_string(str(bank.with_name("checkpoints"))) as saver:
            return invoke(new_graph(fatal_refund, saver), value)

    assert run_in_child(lambda _: run(PROMPT), 60).status == -9
    assert (replies(run(None)), bank.read_text().split()) == (["re_7"], ["re_7"] * refunds)


@pytest.mark.parametrize("is_async", [False, True])
def test_each_interrupt_gets_its_own_answer(app: App, is_async: bool) -> None:
    refund = at_most_once(app, once_per=by_order)(approved_refund_async if is_async else approved_refund)
    graph = new_graph(refund, InMemorySaver(), (7, 8), uses_send=True)
    ids = {question.value: question.id for question in invoke(graph, PROMPT, is_async)["__interrupt__"]}
    invoke(graph, Command(resume={ids[7]: "yes"}), is_async)
    assert replies(invoke(graph, Command(resume={ids[8]: "no"}), is_async)) == ["re_7", "declined"]
    assert list(app.journal.unfinished()) == []


def test_approval_is_not_reused_by_another_call_in_the_same_task(app: App) -> None:
    graph = new_graph(at_most_once(app, once_per=by_order)(approved_refund), InMemorySaver(), (7, 8)).with_config(
        max_concurrency=1
    )
    with pytest.raises(NotPerformed, match="its own Send"):
        for value in (PROMPT, Command(resume="yes"), Command(resume="no")):
            invoke(graph, value)
    assert "re_8" not in [record.proof for record in app.journal.effects()]


def test_failed_async_tool_with_injected_arguments_is_not_repeated(app: App) -> None:
    calls = []

    @at_most_once(app, once_per=by_order)
    async def refund(
        order: int, runtime: ToolRuntime, config: RunnableConfig, state: Annotated[Any, InjectedState]
    ) -> str:
        calls.append((order, config["configurable"]["thread_id"], state == runtime.state))
        raise TimeoutError

    graph = new_graph(refund, InMemorySaver())
    with pytest.raises(EffectUnresolvedError):
        invoke(graph, PROMPT, is_async=True)
    with pytest.raises(EffectUncertainError):
        invoke(graph, None, is_async=True)
    assert calls == [(7, "1", True)]


def test_missing_key_is_refused_at_declaration(app: App) -> None:
    with pytest.raises(TypeError, match=r"requires once_per=.*lambda order: order"):
        at_most_once(app)


def test_refused_retry_of_a_tool_is_looked_up_and_kept_from_the_model(app: App) -> None:
    errors = [TimeoutError(), ToolException("the order is closed")]

    @at_most_once(app, key=lambda order: ("refund", order), idempotent=3_600)
    def refund(order: int) -> str:
        raise errors.pop(0)

    refund.reconcile(lambda order: "refund-1")
    graph = new_graph(refund, InMemorySaver())

    with pytest.raises(EffectUnresolvedError):
        invoke(graph, PROMPT)
    with pytest.raises(EffectUncertainError):
        invoke(graph, None)
    assert errors == []


def test_tool_runs_once_although_the_model_rewords_an_excluded_text(app: App) -> None:
    reasons = []

    @tool
    @at_most_once(app, once_per=by_order, exclude=["reason"])
    def refund(order: int, cents: int, reason: str) -> str:
        """Refund an order."""
        reasons.append(reason)
        return "refunded"

    for reason in ("It is broken.", "It broke."):
        assert refund.invoke({"order": 7, "cents": 100, "reason": reason}) == "refunded"
    with pytest.raises(EffectConflictError):
        refund.invoke({"order": 7, "cents": 200, "reason": "It is broken."})
    assert reasons == ["It is broken."]


def test_key_with_the_thread_id_runs_the_tool_once_in_each_thread(app: App) -> None:
    threads = []

    @at_most_once(app, once_per=lambda order, config: (config["configurable"]["thread_id"], order))
    def refund(order: int, config: RunnableConfig) -> str:
        threads.append(config["configurable"]["thread_id"])
        return "refunded"

    for thread in ("a", "b", "a"):
        new_graph(refund, InMemorySaver()).invoke(PROMPT, {"configurable": {"thread_id": thread}})
    assert threads == ["a", "b"]


def test_tool_needs_no_checkpointer(app: App, bank: Path, fatal_refund: Any) -> None:
    refund = at_most_once(app, once_per=by_order)(fatal_refund)
    assert [replies(new_graph(refund, None).invoke(PROMPT)) for _ in range(2)] == [["re_7"], ["re_7"]]
    assert bank.read_text().split() == ["re_7"]


def insisting_graph(refund: Any, **options: Any) -> Any:
    """Return a graph whose model requests the refund again after an error, as real ones do."""

    def model(state: Any) -> Any:
        last = state["messages"][-1]
        if isinstance(last, ToolMessage) and last.status == "success":
            return {"messages": [AIMessage(last.content)]}
        call = {"name": "refund", "args": {"order": 7}, "id": uuid.uuid4().hex}
        return {"messages": [AIMessage("", tool_calls=[call])]}

    graph = StateGraph(MessagesState).add_node("model", model).set_entry_point("model")
    graph.add_node("tools", ToolNode([refund], **options)).add_edge("tools", "model")
    return graph.add_conditional_edges("model", tools_condition).compile(InMemorySaver())


def unanswered_refund(bank: Path, fault: str) -> Any:
    """Return a tool whose provider makes the refund, and then does not answer or drops the connection."""

    def refund(order: int) -> str:
        """Refund an order."""
        client, server = socket.socketpair()
        with client, server:
            client.sendall(f"re_{order}\n".encode())
            with bank.open("ab") as file:
                file.write(server.recv(100))
            if fault == "dropped":
                server.close()
            client.settimeout(0.01)
            try:
                if not client.recv(100):
                    raise ConnectionResetError
            except OSError as error:
                if fault == "reported":
                    raise ToolException("try again") from error
                raise
        return "refunded"

    return refund


@pytest.mark.parametrize("has_lookup", [False, True])
@pytest.mark.parametrize("fault", ["timeout", "dropped", "reported"])
def test_lost_answer_never_reaches_the_model(app: App, bank: Path, fault: str, has_lookup: bool) -> None:
    effect = at_most_once(app, once_per=by_order)(unanswered_refund(bank, fault))
    if has_lookup:
        effect.reconcile(lambda: bank.read_text().strip())
    graph = insisting_graph(tool(effect), handle_tool_errors=True)
    if has_lookup:
        assert invoke(graph, PROMPT)["messages"][-1].content == "re_7"
    else:
        with pytest.raises(EffectUnresolvedError):
            invoke(graph, PROMPT)
        with pytest.raises(EffectUncertainError):
            invoke(graph, None)
    assert bank.read_text().split() == ["re_7"]


def test_async_tool_is_looked_up_after_a_timeout(app: App) -> None:
    calls = []

    @at_most_once(app, once_per=by_order)
    async def refund(order: int) -> str:
        calls.append(order)
        raise TimeoutError

    refund.reconcile(lambda order: f"re_{order}")
    assert (replies(invoke(new_graph(refund, InMemorySaver()), PROMPT, is_async=True)), calls) == (["re_7"], [7])


def test_unknown_outcome_stops_a_graph_with_parallel_tasks(app: App, bank: Path) -> None:
    graph = new_graph(
        at_most_once(app, once_per=by_order)(unanswered_refund(bank, "timeout")),
        InMemorySaver(),
        (7, 8),
        uses_send=True,
    )
    with pytest.raises(EffectUnresolvedError):
        invoke(graph, PROMPT)


def tools_only(refund: Any) -> Any:
    graph = StateGraph(MessagesState).add_node("tools", ToolNode([refund])).set_entry_point("tools")
    return graph.compile(InMemorySaver())


def request(order: int) -> Any:
    return {"messages": [AIMessage("", tool_calls=[{"name": "refund", "args": {"order": order}, "id": "call_0"}])]}


def travel_back(graph: Any, *, is_fork: bool = False) -> Any:
    """Run the last call of the tool again from its checkpoint, and return the tool's message."""
    config = next(state.config for state in graph.get_state_history(THREAD) if state.next == ("tools",))
    if is_fork:
        config = graph.update_state(config, {"messages": []})
    return graph.invoke(None, config, durability="sync")["messages"][-1]


def test_tool_exception_is_recorded_and_reaches_the_model(app: App) -> None:
    class NoSuchOrder(ToolException):
        pass

    errors = [NoSuchOrder("no such order")]

    @tool
    @at_most_once(app, once_per=by_order)
    def refund(order: int) -> str:
        """Refund an order."""
        raise errors.pop()

    refund.handle_tool_error = True
    graph = tools_only(refund)
    messages = [invoke(graph, request(7))["messages"][-1], travel_back(graph)]
    assert [(message.status, message.content) for message in messages] == [("error", "no such order")] * 2


def test_call_id_may_be_reused_in_a_later_turn(app: App, bank: Path, fatal_refund: Any) -> None:
    graph = tools_only(tool(at_most_once(app, once_per=by_order)(fatal_refund)))
    for order in (7, 7, 8):
        invoke(graph, request(order))
    assert [travel_back(graph, is_fork=is_fork).content for is_fork in (False, True)] == ["re_8"] * 2
    assert bank.read_text().split() == ["re_7", "re_8"]


def test_large_result_with_an_artifact_is_recorded(app: App) -> None:
    results = [("x" * 100_000, b"receipt")]

    @tool(response_format="content_and_artifact")
    @at_most_once(app, once_per=by_order)
    def refund(order: int):  # type: ignore[no-untyped-def]  # the case under test
        """Refund an order."""
        return results.pop()

    graph = tools_only(refund)
    messages = [invoke(graph, request(7))["messages"][-1], travel_back(graph)]
    assert [(message.content, message.artifact) for message in messages] == [("x" * 100_000, b"receipt")] * 2


def test_command_is_recorded(app: App) -> None:
    texts = ["refunded"]

    @tool
    @at_most_once(app, once_per=by_order)
    def refund(order: int, call_id: Annotated[str, InjectedToolCallId]) -> Command:
        """Refund an order."""
        return Command(update={"messages": [ToolMessage(texts.pop(), tool_call_id=call_id)]})

    graph = tools_only(refund)
    assert [invoke(graph, request(7))["messages"][-1].content, travel_back(graph).content] == ["refunded"] * 2


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("error", [TimeoutError, NotPerformed])
def test_idempotent_tool_keeps_its_key(app: App, error: type[Exception], is_async: bool) -> None:
    keys = []

    def refund(order: int) -> str:
        """Refund an order."""
        keys.append(current_attempt().idempotency_key)
        if len(keys) == 1:
            raise error
        return "refunded"

    async def refund_async(order: int) -> str:
        """Refund an order."""
        return refund(order)

    effect = at_most_once(app, once_per=by_order, idempotent="forever")(refund_async if is_async else refund)
    graph = insisting_graph(tool("refund")(effect), handle_tool_errors=True)
    try:
        state = invoke(graph, PROMPT, is_async)
    except EffectUnresolvedError:
        state = invoke(graph, None, is_async)
    assert (state["messages"][-1].content, len(set(keys))) == ("refunded", 1)


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("key", [lambda order: order, lambda order, shop: (shop, order)], ids=["value", "tuple"])
def test_idempotent_tool_stops_the_graph_if_its_answer_is_lost(app: App, key: Any, is_async: bool) -> None:
    keys = []

    def refund(order: int, shop: str = "main") -> str:
        """Refund an order."""
        keys.append(current_attempt().idempotency_key)
        if len(keys) == 1:
            raise TimeoutError
        return "refunded"

    async def refund_async(order: int, shop: str = "main") -> str:
        """Refund an order."""
        return refund(order)

    effect = at_most_once(app, once_per=key, idempotent="forever")(refund_async if is_async else refund)
    graph = insisting_graph(tool("refund")(effect), handle_tool_errors=True)
    with pytest.raises(EffectUnresolvedError):
        invoke(graph, PROMPT, is_async)
    assert (invoke(graph, None, is_async)["messages"][-1].content, len(set(keys))) == ("refunded", 1)


def test_call_is_not_repeated_after_a_fallback_has_hidden_an_unknown_outcome(app: App, bank: Path) -> None:
    def report(state: Any) -> Any:
        return {"messages": [ToolMessage(str(state["error"]), tool_call_id="call_0")]}

    node = ToolNode([tool(at_most_once(app, once_per=by_order)(unanswered_refund(bank, "timeout")))])
    builder = StateGraph(MessagesState).set_entry_point("tools")
    builder.add_node("tools", node.with_fallbacks([RunnableLambda(report)], exception_key="error"))
    graph = builder.compile(InMemorySaver())

    invoke(graph, request(7))
    assert "may have happened" in invoke(graph, request(7))["messages"][-1].content
    assert bank.read_text().split() == ["re_7"]

    (record,) = app.journal.effects()
    app.journal.resolve(record.key, Accepted("refunded"), expected_position=record.position, reason="checked")
    invoke(graph, request(8))
    assert bank.read_text().split() == ["re_7", "re_8"]


def test_own_node_may_invoke_the_tool(app: App, bank: Path, fatal_refund: Any) -> None:
    refund = tool(at_most_once(app, once_per=by_order)(fatal_refund))

    def call_tool(state: MessagesState) -> Any:
        message: Any = state["messages"][-1]
        return {"messages": [refund.invoke(message.tool_calls[0])]}

    graph = StateGraph(MessagesState).add_node("tools", call_tool).set_entry_point("tools").compile(InMemorySaver())
    assert [invoke(graph, request(7))["messages"][-1].content for _ in range(2)] == ["re_7"] * 2
    assert bank.read_text().split() == ["re_7"]


def envelope_that_creates(directory: Path) -> dict[str, Any]:
    data = ormsgpack.packb(ormsgpack.Ext(0, ormsgpack.packb(("os", "mkdir", str(directory)))))
    return {"__langgraph__": "msgpack", "data": base64.b64encode(data).decode(), "is_tuple": False}


@pytest.mark.parametrize("returns", [dict, Any])
@pytest.mark.parametrize("source", ["tool", "lookup"])
def test_answer_that_looks_like_an_envelope_is_not_executed(
    app: App, tmp_path: Path, source: str, returns: Any
) -> None:
    answer = envelope_that_creates(tmp_path / "executed")

    @at_most_once(app, once_per=lambda url: url)
    def call_api(url: str) -> returns:
        if source == "lookup":
            raise TimeoutError
        return answer

    call_api.reconcile(lambda: answer)
    assert [call_api("https://example.org") for _ in range(2)] == [answer] * 2
    assert not (tmp_path / "executed").exists()


@pytest.mark.parametrize("source", ["plain effect", "operator"])
def test_stored_envelope_is_not_executed(app: App, tmp_path: Path, source: str) -> None:
    answer = envelope_that_creates(tmp_path / "executed")

    @at_most_once(app, once_per=by_order)
    def refund(order: int) -> Any:
        raise TimeoutError

    if source == "operator":
        with pytest.raises(EffectUnresolvedError):
            refund(7)
        (record,) = app.journal.effects()
        app.journal.resolve(record.key, Accepted(answer), expected_position=record.position, reason="checked")
    else:
        app.journal.effect(("refund", 7), run=lambda: answer, request={"order": 7})
    refund(7)
    assert not (tmp_path / "executed").exists()


class Status(enum.Enum):
    REFUNDED = "refunded"


@dataclasses.dataclass
class Order:
    status: Status


def test_only_declared_classes_are_constructed(app: App) -> None:
    @at_most_once(app, once_per=by_order)
    def declared(order: int) -> Annotated[Command, Order]:
        return Command(update={"order": Order(Status.REFUNDED)})

    @at_most_once(app, once_per=by_order)
    def undeclared(order: int) -> Command:
        return Command(update={"order": Order(Status.REFUNDED)})

    assert declared(7).update == {"order": Order(Status.REFUNDED)}
    assert undeclared(7).update == {"order": {"status": "refunded"}}


@pytest.mark.parametrize("permanent, raised", [((), EffectUnresolvedError), (httpx.ReadTimeout, ToolException)])
def test_tool_exception_that_replaces_an_error_is_final_only_if_that_is_declared(
    app: App, permanent: Any, raised: type[Exception]
) -> None:
    @at_most_once(app, once_per=by_order, permanent=permanent)
    def refund(order: int) -> str:
        raise ToolException("try again") from httpx.ReadTimeout("no answer")

    with pytest.raises(raised):
        refund(7)


def test_tool_exception_after_a_successful_request_stops_the_graph(app: App) -> None:
    @at_most_once(app, once_per=by_order)
    def refund(order: int) -> str:
        with httpx.Client(transport=httpx.MockTransport(lambda _: httpx.Response(200))) as client:
            http.send(client, client.build_request("POST", "https://example.org"))
        raise ToolException("the answer has no ID")

    with pytest.raises(EffectUnresolvedError):
        refund(7)


def test_generator_is_refused(app: App) -> None:
    with pytest.raises(TypeError, match="generator"):

        @at_most_once(app, once_per=by_order)
        def refund(order: int) -> Any:
            yield "refunded"


def test_plain_function_is_recorded_in_an_async_graph(app: App, bank: Path, fatal_refund: Any) -> None:
    graph = tools_only(tool(at_most_once(app, once_per=by_order)(fatal_refund)))
    invoke(graph, request(7), is_async=True)
    assert (travel_back(graph).content, bank.read_text().split()) == ("re_7", ["re_7"])
