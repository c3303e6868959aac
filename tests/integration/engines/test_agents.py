"""Run the guide to agents' tools with scripted models, in a plain loop and in the real frameworks."""

import asyncio
import json
import signal
import subprocess
import sys
from collections.abc import Callable, Iterator
from functools import partial
from importlib import import_module
from pathlib import Path
from typing import Any
from unittest.mock import Mock
from uuid import uuid4

import anthropic
import httpx2
import msgspec
import pytest
from langchain_core.messages import AIMessage
from langgraph.checkpoint.memory import InMemorySaver
from langgraph.errors import GraphBubbleUp
from mcp import Client, MCPError
from mcp.server.mcpserver import MCPServer
from mcp.types import INTERNAL_ERROR
from pydantic_ai import Agent
from pydantic_ai.mcp import MCPToolset
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

import journal
from journal.testing import FakeProvider
from tests.integration.docs.listings import die_after_first_delivery, listings
from tests.integration.docs.pages import edit
from tests.support.platforms import needs_signals

STOPPED = (journal.EffectUnresolvedError, GraphBubbleUp)

LANGGRAPH_SERVICE = """
from unittest.mock import Mock
from langchain_core.messages import AIMessage
from langgraph.checkpoint.sqlite import SqliteSaver
import journal
from with_langgraph import build_graph, chat

def reply(messages):
    if messages[-1].type == "tool":
        return AIMessage(messages[-1].content)
    return AIMessage("", tool_calls=[{"name": "refund", "args": {"order": 7, "cents": 500}, "id": "call-0"}])

model = Mock()
model.bind_tools().invoke = reply
with journal.open("support.journal", create=True) as j, SqliteSaver.from_conn_string("graph.db") as saver:
    print(chat(build_graph(j, model, saver), "chat-1", "message-1", "Refund order 7."))
"""

PYDANTIC_AI_SERVICE = """
import asyncio, uuid
from pydantic_ai import Agent
from pydantic_ai.models.test import TestModel
import journal
from tools import refund_once

agent = Agent(TestModel())  # It calls every tool.

@agent.tool_plain
def refund(order: int, cents: int) -> str:
    return refund_once(j, ("refund", order), uuid.uuid4().hex, order, cents)

with journal.open("support.journal") as j:
    print(asyncio.run(agent.run("Refund my order.")).output)
"""

Policy = Callable[[list[str]], int | None]
"""Takes the texts of a conversation, and returns the cents to refund, or `None` to repeat the last text to the user."""
Chat = Callable[[str, str], str]
NewChat = Callable[[journal.Journal, Policy], Chat]


def insist(texts: list[str]) -> int | None:
    """Ask for the refund once in each turn, until the tool has confirmed it."""
    is_owed = "500 cents refunded." not in texts
    return 500 if is_owed and texts[-1].startswith("Refund") else None


def plain_chat(j: journal.Journal, policy: Policy) -> Chat:
    def model(messages: list[dict[str, Any]]) -> dict[str, Any]:
        if cents := policy([message["text"] for message in messages]):
            return {"refunds": [{"order": 7, "cents": cents}]}
        return {"text": messages[-1]["text"]}

    return partial(import_module("agent").chat, j, model, "chat-1")


def langgraph_chat(j: journal.Journal, policy: Policy) -> Chat:
    def reply(messages: list[Any]) -> Any:
        if cents := policy([message.content for message in messages]):
            call = {"name": "refund", "args": {"order": 7, "cents": cents}, "id": uuid4().hex}
            return AIMessage("", tool_calls=[call])
        return AIMessage(messages[-1].content)

    model = Mock()
    model.bind_tools().invoke = reply
    guide = import_module("with_langgraph")
    return partial(guide.chat, guide.build_graph(j, model, InMemorySaver()), "chat-1")


each_agent = pytest.mark.parametrize("new_chat", [plain_chat, langgraph_chat])


@pytest.fixture(autouse=True)
def j(tmp_path: Path) -> Iterator[journal.Journal]:
    with listings("integrations/agents.md", tmp_path), journal.open(":memory:") as opened:
        yield opened


def count_refunds() -> int:
    return sum(FakeProvider("bank.db").deliveries().values())


@each_agent
@pytest.mark.parametrize("next_message", ["message-1", "message-2"])
@pytest.mark.parametrize("fault", [TimeoutError, journal.NotPerformed])
def test_lost_answer_never_reaches_the_model(
    j: journal.Journal, new_chat: NewChat, next_message: str, fault: type[Exception]
) -> None:
    chat = new_chat(j, insist)
    FakeProvider("bank.db").fail_next(fault)

    with pytest.raises(STOPPED):
        chat("message-1", "Refund order 7.")
    chat(next_message, "Refund order 7.")

    assert count_refunds() == 1
    assert j.unfinished() == []


def test_imported_turn_is_not_answered_again(j: journal.Journal) -> None:
    j.store.import_events([{"stream": "chat-1", "op_id": "message-1", "at": 10**18, "data": "Refund order 7."}])
    chat = plain_chat(j, insist)

    assert chat("message-2", "Thanks.") == "Thanks."
    with pytest.raises(ValueError, match="was imported"):
        chat("message-1", "Refund order 7.")
    assert count_refunds() == 0


def test_message_that_is_retried_after_a_reset_refunds_once(j: journal.Journal) -> None:
    chat = plain_chat(j, insist)
    chat("message-1", "Refund order 7.")
    j.store.reset("chat-1")

    chat("message-1", "Refund order 7.")

    assert count_refunds() == 1


def test_model_that_sees_the_error_pays_again(j: journal.Journal) -> None:
    edit("with_langgraph.py", "OutcomeUnknown(GraphBubbleUp)", "OutcomeUnknown(Exception)")
    chat = langgraph_chat(j, insist)
    FakeProvider("bank.db").fail_next(TimeoutError)

    assert "Error" in chat("message-1", "Refund order 7.")
    chat("message-2", "Refund it, then!")

    assert count_refunds() == 2


@each_agent
def test_uncertain_refund_blocks_the_conversation_until_it_is_resolved(j: journal.Journal, new_chat: NewChat) -> None:
    bank = import_module("tools").bank
    bank.fail_next(TimeoutError)
    bank.find = lambda _: None
    chat = new_chat(j, insist)

    for message_id in ("message-1", "message-2"):
        with pytest.raises(STOPPED):
            chat(message_id, "Refund order 7.")
    [refund] = j.effects(phase="uncertain")
    j.admin.resolve(
        refund.key, journal.Accepted("re_1"), expected_position=refund.position, actor="ann", reason="the bank has it"
    )

    assert chat("message-1", "Refund order 7.") == "500 cents refunded."
    assert count_refunds() == 1


@each_agent
@pytest.mark.parametrize(
    "cents, answer",
    [
        (500, "Duplicate request. The first one was refunded."),
        (900, "Not sent. A different amount was already refunded."),
    ],
)
def test_second_refund_in_a_turn_is_not_sent(j: journal.Journal, new_chat: NewChat, cents: int, answer: str) -> None:
    chat = new_chat(j, Mock(side_effect=[500, cents, None]))

    assert chat("message-1", "Refund order 7.") == answer
    assert count_refunds() == 1


@each_agent
def test_new_message_can_refund_again_but_a_repeated_one_cannot(j: journal.Journal, new_chat: NewChat) -> None:
    chat = new_chat(j, Mock(side_effect=[500, None, 500, None]))

    for message_id in ("message-1", "message-1", "message-2", "message-1"):
        chat(message_id, "Refund one item.")

    assert count_refunds() == 2


@each_agent
def test_retry_continues_with_the_recorded_reply(j: journal.Journal, new_chat: NewChat) -> None:
    chat = new_chat(j, Mock(side_effect=[500, None]))
    FakeProvider("bank.db").fail_next(TimeoutError)
    with pytest.raises(STOPPED):
        chat("message-1", "Refund order 7.")

    assert chat("message-1", "Refund order 7.") == "500 cents refunded."


def test_rejection_reaches_the_model(j: journal.Journal) -> None:
    tools = import_module("tools")
    tools.bank.deliver = Mock(side_effect=tools.Rejected)

    assert plain_chat(j, insist)("message-1", "Refund order 7.") == "500 cents rejected."


def test_malformed_reply_is_not_recorded(j: journal.Journal) -> None:
    chat = plain_chat(j, Mock(side_effect=["five dollars", 500, None]))
    with pytest.raises(msgspec.ValidationError):
        chat("message-1", "Refund order 7.")

    assert chat("message-1", "Refund order 7.") == "500 cents refunded."


def test_model_that_returns_nothing_does_not_end_the_turn(j: journal.Journal) -> None:
    chat = partial(import_module("agent").chat, j, Mock(side_effect=[None, {"text": "Hi."}]), "chat-1")
    with pytest.raises(msgspec.ValidationError):
        chat("message-1", "Hello.")

    assert chat("message-1", "Hello.") == "Hi."


def test_lost_reply_is_listed_as_a_failed_effect_until_the_model_answers(j: journal.Journal) -> None:
    chat = plain_chat(j, Mock(side_effect=[TimeoutError, 500, None]))
    with pytest.raises(TimeoutError):
        chat("message-1", "Refund order 7.")
    assert len(list(j.effects(phase="failed"))) == 1

    assert chat("message-1", "Refund order 7.") == "500 cents refunded."
    assert list(j.effects(phase="failed")) == []


def test_release_with_other_keys_does_not_repeat_a_finished_turn(j: journal.Journal) -> None:
    plain_chat(j, insist)("message-1", "Refund order 7.")
    edit("agent.py", 'op_id, "refund"', 'op_id, "reimburse"')
    del sys.modules["agent"]

    plain_chat(j, insist)("message-2", "Thank you.")

    assert count_refunds() == 1


@needs_signals
@pytest.mark.parametrize(
    "program, answer",
    [(LANGGRAPH_SERVICE, "500 cents refunded."), (PYDANTIC_AI_SERVICE, "The first one was refunded.")],
    ids=["langgraph", "pydantic-ai"],
)
def test_agent_refunds_once_after_a_kill(program: str, answer: str) -> None:
    journal.open("support.journal", create=True).close()
    die_after_first_delivery("tools.py")
    command = [sys.executable, "-c", program]

    assert subprocess.call(command) == -signal.SIGKILL
    assert answer in subprocess.check_output(command, text=True)

    assert count_refunds() == 1


def claude(answer: Callable[[dict[str, Any]], httpx2.Response]) -> anthropic.Anthropic:
    """Return the real SDK's client, whose requests go to a function instead of the network."""
    transport = httpx2.MockTransport(lambda request: answer(json.loads(request.content)))
    return anthropic.Anthropic(api_key="test", base_url="http://model", http_client=httpx2.Client(transport=transport))


def reject_prompt(status: int, message: str) -> None:
    error = {"type": "error", "error": {"type": "invalid_request_error", "message": message}}
    with claude(lambda _: httpx2.Response(status, json=error)) as client:
        client.messages.create(model="test", max_tokens=1, messages=[])


@each_agent
@pytest.mark.parametrize("status", [400, 413])
@pytest.mark.parametrize("length, refunds", [(200, 0), (90, 1)], ids=["at once", "after a refund"])
def test_bad_prompt_ends_its_turn_and_keeps_its_refunds_for_the_next_one(
    j: journal.Journal, new_chat: NewChat, status: int, length: int, refunds: int
) -> None:
    prompts: list[list[str]] = []

    def policy(texts: list[str]) -> int | None:
        prompts.append(texts)
        if len(prompts) == 1:
            raise TimeoutError  # A rejection must be final even after an unknown outcome.
        if len("".join(texts)) > 100:
            reject_prompt(status, "prompt is too long")
        return insist(texts)

    chat = new_chat(j, policy)
    text = "Refund order 7.".ljust(length, "!")
    with pytest.raises(TimeoutError):
        chat("message-1", text)

    assert chat("message-1", text) == "I can't process that."
    assert chat("message-2", "Thanks.") == "Thanks."
    assert prompts[-1].count("500 cents refunded.") == count_refunds() == refunds


class Account:
    """A policy that rejects any prompt while it has no credit, and a prompt with the text "Bad." at any time."""

    def __init__(self) -> None:
        self.has_credit = False
        self.accepted: list[str] = []

    def __call__(self, texts: list[str]) -> int | None:
        if not self.has_credit:
            reject_prompt(400, "Your credit balance is too low")
        if "Bad." in texts:
            reject_prompt(400, "invalid content")
        self.accepted = texts
        return insist(texts)


@each_agent
@pytest.mark.parametrize("first, kept", [("Hello.", "Hello."), ("Bad.", "(removed)")])
def test_messages_that_are_sent_without_credit_are_answered_after_a_top_up(
    j: journal.Journal, new_chat: NewChat, first: str, kept: str
) -> None:
    account = Account()
    chat = new_chat(j, account)
    messages = {"message-1": first, "message-2": "Refund order 7.", "message-3": "Are you there?"}
    for message_id, text in messages.items():
        with pytest.raises(anthropic.BadRequestError, match="credit"):
            chat(message_id, text)
    account.has_credit = True

    answers = [chat(message_id, text) for message_id, text in messages.items()]

    assert answers[1:] == ["500 cents refunded.", "Are you there?"]
    assert account.accepted[0] == kept
    assert count_refunds() == 1


def test_plain_loop_answers_messages_without_credit_even_if_they_are_not_sent_again(j: journal.Journal) -> None:
    account = Account()
    chat = plain_chat(j, account)
    for message_id, text in [("message-1", "Refund order 7."), ("message-2", "Are you there?")]:
        with pytest.raises(anthropic.BadRequestError):
            chat(message_id, text)
    account.has_credit = True

    chat("message-3", "Thanks.")

    assert "Are you there?" in account.accepted
    assert count_refunds() == 1


@each_agent
def test_top_up_right_after_a_rejection_does_not_end_the_turn(j: journal.Journal, new_chat: NewChat) -> None:
    account = Account()

    def policy(texts: list[str]) -> int | None:
        try:
            return account(texts)
        finally:
            account.has_credit = True

    assert new_chat(j, policy)("message-1", "Refund order 7.") == "500 cents refunded."


@each_agent
def test_history_that_is_too_long_does_not_end_the_turn(j: journal.Journal, new_chat: NewChat) -> None:
    messages_max = 2

    def policy(texts: list[str]) -> int | None:
        if len(texts) > messages_max:
            reject_prompt(400, "prompt is too long")
        return insist(texts)

    chat = new_chat(j, policy)
    chat("message-1", "Hello.")
    with pytest.raises(anthropic.BadRequestError):
        chat("message-2", "Refund order 7.")
    messages_max = 100

    assert chat("message-2", "Refund order 7.") == "500 cents refunded."


@pytest.mark.parametrize("agent", ["plain", "langgraph"])
@pytest.mark.parametrize("empty", [[], [{"type": "text", "text": "\n"}]], ids=["no content", "whitespace"])
def test_conversation_continues_after_an_empty_reply(j: journal.Journal, agent: str, empty: list[Any]) -> None:
    def answer(body: dict[str, Any]) -> httpx2.Response:
        texts = [message["content"] for message in body["messages"]]
        if not all(text.strip() for text in texts):
            error = {"type": "invalid_request_error", "message": "all messages must have non-empty content"}
            return httpx2.Response(400, json={"type": "error", "error": error})
        content = empty if texts == ["Hello."] else [{"type": "text", "text": " ".join(texts)}]
        return httpx2.Response(200, json={"id": "m", "type": "message", "role": "assistant", "content": content})

    def ask(messages: list[tuple[str, str]]) -> str:
        prompt: Any = [{"role": role, "content": text} for role, text in messages]
        with claude(answer) as client:
            reply: Any = client.messages.create(model="test", max_tokens=100, messages=prompt)
        return "".join(block.text for block in reply.content)

    def plain_model(messages: list[dict[str, Any]]) -> dict[str, str]:
        return {"text": ask([(each["role"], each["text"]) for each in messages])}

    def invoke(messages: list[Any]) -> AIMessage:
        return AIMessage(ask([("assistant" if each.type == "ai" else "user", each.content) for each in messages]))

    if agent == "plain":
        chat = partial(import_module("agent").chat, j, plain_model, "chat-1")
    else:
        model, guide = Mock(), import_module("with_langgraph")
        model.bind_tools().invoke = invoke
        chat = partial(guide.chat, guide.build_graph(j, model, InMemorySaver()), "chat-1")

    assert not chat("message-1", "Hello.").strip()
    assert chat("message-2", "Are you there?") == "Hello. Are you there?"


def refund_tool(j: journal.Journal) -> Callable[[int, int], str]:
    """Return a tool that allows one refund for each order, and whose first response from the bank gets lost."""
    FakeProvider("bank.db").fail_next(TimeoutError)

    def refund(order: int, cents: int) -> str:
        """Refund an order."""
        return str(import_module("tools").refund_once(j, ("refund", order), uuid4().hex, order, cents))

    return refund


def test_pydantic_ai_stops_at_an_unknown_outcome(j: journal.Journal) -> None:
    with pytest.raises(journal.EffectUnresolvedError):
        asyncio.run(Agent("test", tools=[refund_tool(j)]).run("Refund order 7."))


@pytest.mark.parametrize("follows_guide", [True, False])
def test_tool_runner_tells_the_model_unless_the_loop_stops(j: journal.Journal, follows_guide: bool) -> None:
    heard = []

    def answer(body: dict[str, Any]) -> httpx2.Response:
        call = {"type": "tool_use", "id": "call-0", "name": "refund", "input": {"order": 7, "cents": 500}}
        reply = {"content": [call], "stop_reason": "tool_use"}
        if "tool_result" in json.dumps(body["messages"][-1]):
            heard.extend(body["messages"][-1]["content"])
            reply = {"content": [{"type": "text", "text": "Oh."}], "stop_reason": "end_turn"}
        usage = {"input_tokens": 1, "output_tokens": 1}
        return httpx2.Response(200, json={"id": "m", "type": "message", "role": "assistant", "usage": usage, **reply})

    with claude(answer) as client:
        runner = client.beta.messages.tool_runner(
            model="test",
            max_tokens=100,
            max_iterations=3,
            messages=[{"role": "user", "content": "Refund order 7."}],
            tools=[anthropic.beta_tool(refund_tool(j))],
        )
        for _ in runner:
            response: Any = runner.generate_tool_call_response()
            if follows_guide and response and any(result.get("is_error") for result in response["content"]):
                break

    assert ["EffectUnresolvedError" in result["content"] for result in heard] == ([] if follows_guide else [True])
    assert count_refunds() == 1


@pytest.mark.parametrize("raises_mcp_error", [True, False])
def test_mcp_server_returns_an_error_result_unless_the_tool_raises_mcp_error(
    j: journal.Journal, raises_mcp_error: bool
) -> None:
    async def call() -> Any:
        async with Client(mcp_server(j, raises_mcp_error)) as client:
            try:
                return await client.call_tool("refund", {"order": 7, "cents": 500})
            except MCPError:
                return None

    result = asyncio.run(call())

    assert result is None if raises_mcp_error else result.is_error


def mcp_server(j: journal.Journal, raises_mcp_error: bool) -> MCPServer:
    server = MCPServer("support")
    tool = refund_tool(j)

    @server.tool()
    def refund(order: int, cents: int) -> str:
        try:
            return tool(order, cents)
        except Exception as error:
            if raises_mcp_error:
                raise MCPError(INTERNAL_ERROR, "the outcome is unknown") from error
            raise

    return server


def insistent_model(messages: list[Any], _info: object) -> ModelResponse:
    """Ask for the refund until the tool has confirmed it, and then repeat that answer."""
    last = messages[-1].parts[-1]
    if "refunded" in str(last.content):
        return ModelResponse([TextPart(str(last.content))])
    return ModelResponse([ToolCallPart("refund", {"order": 7, "cents": 500})])


def test_mcp_client_that_follows_the_guide_stops(j: journal.Journal) -> None:
    tools = MCPToolset(mcp_server(j, raises_mcp_error=True), tool_error_behavior="error")

    with pytest.raises(MCPError, match="the outcome is unknown"):
        asyncio.run(Agent(FunctionModel(insistent_model), toolsets=[tools]).run("Refund order 7."))


def test_mcp_client_that_tells_the_model_refunds_once_with_a_key_for_the_order(j: journal.Journal) -> None:
    tools = MCPToolset(mcp_server(j, raises_mcp_error=True))

    result = asyncio.run(Agent(FunctionModel(insistent_model), toolsets=[tools]).run("Refund order 7."))

    assert "Duplicate request. The first one was refunded." in result.output
    assert count_refunds() == 1
