"""Each function that Pydantic AI calls for the application is recorded or refused."""

from collections.abc import Callable
from functools import partial
from typing import Any

import pytest
from pydantic import BaseModel
from pydantic_ai import (
    Agent,
    CombinedToolset,
    FunctionToolset,
    NativeOutput,
    RunContext,
    TextOutput,
    Tool,
    ToolOutput,
    UserError,
    WrapperToolset,
    capabilities,
    durable_exec,
)
from pydantic_ai.models import test as test_models
from pydantic_ai.output import Choice, Choices
from pydantic_ai.toolsets import DynamicToolset

from journal import App
from journal.contrib.pydantic_ai import JournalDurability
from journal.testing import ManualClock, fast_forward


def submit(app: App, agent: Any, **options: Any) -> Any:
    """Submit a job that runs the agent and is then replayed once."""

    @app.handler
    async def answer(prompt: str) -> str:
        result = await agent.run(prompt, **options)
        await app.sleep_async("replay", 1)
        return str(result.output)

    return answer.submit("go", id="1")


def new_agent(app: App, *, repeatable: Any = (), capabilities: Any = (), **options: Any) -> Any:
    durability = JournalDurability(app, repeatable=repeatable)
    return Agent(test_models.TestModel(), name="support", capabilities=[*capabilities, durability], **options)


class Sender(capabilities.AbstractCapability[Any]):
    async def after_run(self, ctx: Any, *, result: Any) -> Any:
        return result


class SendingToolset(WrapperToolset[Any]):
    pass


class AddsTool(capabilities.AbstractCapability[Any]):
    def __init__(self, function: Any) -> None:
        self.toolset = FunctionToolset([function], id="added")

    def get_wrapper_toolset(self, toolset: Any) -> Any:
        return CombinedToolset([toolset, self.toolset])


PLACES: dict[str, Callable[[Any], dict[str, Any]]] = {
    "output function": lambda send: {"output_type": send},
    "tool output": lambda send: {"output_type": [int, ToolOutput(send)]},
    "text output": lambda send: {"output_type": TextOutput(send)},
    "union": lambda send: {"output_type": NativeOutput([int, send])},
    "choice": lambda send: {"output_type": Choices({"yes": Choice("Send it", value=partial(send, "yes"))})},
    "instructions": lambda send: {"instructions": send},
    "model settings": lambda send: {"model_settings": send},
    "hook": lambda send: {"capabilities": [capabilities.Hooks(after_run=send)]},
    "history": lambda send: {"capabilities": [capabilities.ProcessHistory(send)]},
}
AGENT_PLACES: dict[str, Callable[[Any], dict[str, Any]]] = {
    **PLACES,
    "event stream": lambda send: {"capabilities": [capabilities.ProcessEventStream(send)]},
    "approval": lambda send: {"capabilities": [capabilities.HandleDeferredToolCalls(send)]},
    "prepare": lambda send: {"tools": [Tool(lambda: 1, name="one", prepare=send)]},
    "filter": lambda send: {"toolsets": [FunctionToolset(id="none").filtered(send)]},
    "opted out": lambda send: {"tools": [Tool(send, durable=False)]},
    "opted out toolset": lambda send: {"toolsets": [FunctionToolset([send], id="mail", durable=False)]},
    "added tool": lambda send: {"capabilities": [AddsTool(send)], "repeatable": ["AddsTool"]},
}


def check_refused(app: App, job: Any, name: str) -> None:
    app.recover()
    info = job.info()
    assert (info.status, info.reason) == ("parked", "error")
    assert f"['{name}']" in info.error
    assert "repeatable=" in info.error
    assert [entry for entry in app.journal.log() if entry.kind == "durability/step"] == []


@pytest.fixture
def send() -> Any:
    async def send(text: str) -> str:
        pytest.fail("the function was called")

    return send


@pytest.mark.parametrize("place", AGENT_PLACES)
def test_unrecorded_function_of_the_agent_is_refused(app: App, send: Any, place: str) -> None:
    check_refused(app, submit(app, new_agent(app, **AGENT_PLACES[place](send))), "send")


@pytest.mark.parametrize("place", PLACES)
def test_unrecorded_function_of_the_run_is_refused(app: App, send: Any, place: str) -> None:
    check_refused(app, submit(app, new_agent(app), **PLACES[place](send)), "send")


@pytest.mark.parametrize("decorator", ["output_validator", "system_prompt", "instructions"])
def test_unrecorded_function_from_a_decorator_is_refused(app: App, send: Any, decorator: str) -> None:
    agent = new_agent(app)
    getattr(agent, decorator)(send)
    check_refused(app, submit(app, agent), "send")


@pytest.mark.parametrize("option", ["validation_context", "metadata"])
def test_function_that_prepares_the_run_is_refused(app: App, option: str) -> None:
    def prepare(ctx: RunContext[Any]) -> dict[str, str]:
        return {}

    options: Any = {option: prepare}
    check_refused(app, submit(app, new_agent(app, **options)), "prepare")


def test_own_capability_is_refused(app: App) -> None:
    check_refused(app, submit(app, new_agent(app, capabilities=[Sender()])), "Sender")


def test_own_toolset_is_refused(app: App) -> None:
    toolset = SendingToolset(FunctionToolset(id="none"))
    check_refused(app, submit(app, new_agent(app, toolsets=[toolset])), "SendingToolset")


def test_toolset_function_that_runs_outside_a_step_is_refused(app: App) -> None:
    def choose(ctx: RunContext[Any]) -> None:
        return None

    toolset = DynamicToolset(choose, id="any", per_run_step=False)
    check_refused(app, submit(app, new_agent(app, toolsets=[toolset])), "choose")


def test_repeatable_output_function_acts_once_through_an_effect(
    app: App, clock: ManualClock, caplog: pytest.LogCaptureFixture
) -> None:
    sent = []

    class Mail(BaseModel):
        lines: list[str]

    @app.effect
    async def deliver() -> None:
        sent.append("mail")

    async def send(mail: Mail) -> str:
        await deliver()
        return "sent"

    def check(ctx: RunContext[Any]) -> None:
        sent.append("check")

    tool = Tool(lambda: 1, name="one", args_validator=check)
    builtin = [capabilities.Instrumentation(), capabilities.Thinking(), capabilities.ReinjectSystemPrompt()]
    agent = new_agent(app, output_type=[send, list[int]], tools=[tool], capabilities=builtin, repeatable=["send"])
    job = submit(app, agent, deps=lambda: None)
    fast_forward(app, clock)
    assert (job.result(0), sent) == ("sent", ["check", "mail"])
    assert "unknown_tools" not in caplog.text


@pytest.mark.parametrize("kind", ["tools", "toolset", "local"])
def test_tool_of_a_capability_is_recorded(app: App, clock: ManualClock, kind: str) -> None:
    calls = []

    def search() -> None:
        calls.append("search")

    options = {
        "tools": capabilities.Capability(id="web", tools=[search]),
        "toolset": capabilities.Toolset(FunctionToolset([search], id="web")),
        "local": capabilities.WebSearch(native=False, local=search),
    }
    job = submit(app, new_agent(app, capabilities=[options[kind]]))
    fast_forward(app, clock)
    assert (job.info().status, calls) == ("completed", ["search"])


def test_tool_that_waits_is_refused_before_it_runs(app: App) -> None:
    async def ask() -> str:
        return str(await app.wait_for_async("ok"))

    job = submit(app, new_agent(app, tools=[ask]))
    app.recover()
    assert (job.info().reason, list(app.journal.effects())) == ("error", [])
    assert "durable=False" in job.info().error


def test_tool_can_wait_as_part_of_the_handler(app: App, clock: ManualClock) -> None:
    async def ask() -> str:
        return str(await app.wait_for_async("ok"))

    job = submit(app, new_agent(app, tools=[Tool(ask, durable=False)], repeatable=["ask"]))
    app.recover()
    job.deliver("ok", "yes")
    fast_forward(app, clock)
    assert job.result(0) == '{"ask":"yes"}'


def test_tool_that_waits_in_another_function_is_uncertain(app: App) -> None:
    """The tool may have acted before the wait."""

    async def approval() -> None:
        await app.wait_for_async("ok")

    async def refund() -> None:
        await approval()

    job = submit(app, new_agent(app, tools=[refund]))
    app.recover()
    assert job.info().reason == "uncertain"


@pytest.mark.parametrize("error", [OSError, TimeoutError])
@pytest.mark.parametrize("is_dynamic", [False, True])
def test_tool_that_is_reached_another_way_is_not_repeated(
    app: App, clock: ManualClock, error: type[Exception], is_dynamic: bool
) -> None:
    calls = []

    async def refund() -> None:
        calls.append("refund")
        raise error

    class Rerouted(FunctionToolset[Any]):
        """Behaves like a release of Pydantic AI that does not use the method that the integration wraps."""

        async def get_tools(self, ctx: Any) -> Any:
            tools = await super().get_tools(ctx)
            for tool in tools.values():
                tool.toolset = FunctionToolset()
            return tools

        async def call_tool(self, *args: Any) -> Any:
            return await FunctionToolset.call_tool.__wrapped__(self, *args)

    rerouted = Rerouted([refund], id="bank", timeout=60)

    def choose(ctx: Any) -> Any:
        return rerouted

    toolset = DynamicToolset(choose, id="any") if is_dynamic else rerouted
    job = submit(app, new_agent(app, toolsets=[toolset], repeatable=["choose"]))
    fast_forward(app, clock)
    assert (job.info().reason, calls) == ("uncertain", ["refund"])


def test_release_without_a_needed_internal_is_refused(app: App, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(capabilities.AbstractCapability, "_prepare_run_context")
    monkeypatch.delattr(durable_exec.BaseDurabilityCapability, "_prepare_run_context")
    with pytest.raises(UserError, match="_prepare_run_context"):
        JournalDurability(app)
