import asyncio
from datetime import timedelta
from pathlib import Path
from typing import Any
from uuid import UUID, uuid4

import pytest
from pydantic import BaseModel, Field
from pydantic_ai import (
    Agent,
    ApprovalRequired,
    BinaryContent,
    CallDeferred,
    DeferredToolRequests,
    DeferredToolResults,
    FunctionToolset,
    ModelResponse,
    ModelRetry,
    RunContext,
    TextPart,
    Tool,
    ToolCallPart,
    UsageLimits,
)
from pydantic_ai.capabilities import HandleDeferredToolCalls, ModelFallback
from pydantic_ai.exceptions import ContentFilterError, ModelContextWindowExceededError, ModelHTTPError, ToolFailed
from pydantic_ai.models import test as test_models
from pydantic_ai.models.fallback import FallbackModel
from pydantic_ai.models.function import FunctionModel

from journal import Accepted, App, NotPerformed, Retry
from journal.contrib.pydantic_ai import JournalDurability, fail_external_event, resolve_external_event
from journal.testing import ManualClock, fast_forward
from journal.testing.processes import run_in_child
from tests.support.platforms import needs_fork


async def respond(messages: list[Any], info: Any) -> Any:
    """Request a refund with a random call ID, and then report its outcome."""
    if len(messages) == 1:
        return ModelResponse([ToolCallPart("refund", {"order": 7})])
    return ModelResponse([TextPart(str(messages[-1].parts[0].content))])


def scripted(outcomes: list[Any], name: str = "refund") -> Any:
    """Return a tool that removes the first outcome from the list, and raises or returns it."""

    async def run(order: int) -> Any:
        if isinstance(outcome := outcomes.pop(0), Exception):
            raise outcome
        return outcome

    return Tool(run, name=name)


def new_agent(app: App, *tools: Any, model: Any = None, capabilities: Any = (), **options: Any) -> Any:
    capabilities = [*capabilities, JournalDurability(app, **options)]
    return Agent(model or FunctionModel(respond), name="support", tools=tools, capabilities=capabilities)


def submit(app: App, agent: Any, **options: Any) -> Any:
    """Submit a job that runs the agent and is then replayed once."""

    @app.handler(retry=Retry(attempts=1))
    async def answer(prompt: str) -> str:
        result = await agent.run(prompt, **options)
        await app.sleep_async("replay", 1)
        return str(result.output)

    return answer.submit("Refund order 7.", id="1")


@needs_fork
@pytest.mark.parametrize("is_integrated, refunds", [(False, 2), (True, 1)])
def test_refunds_after_sigkill(
    *, app: App, clock: ManualClock, bank: Path, fatal_refund: Any, is_integrated: bool, refunds: int
) -> None:
    if is_integrated:
        agent = new_agent(app, fatal_refund, reconcile={"refund": lambda ctx, order: bank.read_text().strip()})
    else:
        agent = Agent(FunctionModel(respond), tools=[fatal_refund])
    job = submit(app, agent)
    app.close()
    assert run_in_child(lambda _: app.recover(), 60).status == -9
    app.recover()
    assert (job.info().wait, bank.read_text().split()) == ("replay", ["re_7"] * refunds)


@pytest.mark.parametrize(
    "error, output",
    [(ModelRetry("wrong"), "wrong"), (ToolFailed("no"), "no"), (CallDeferred(), "DeferredToolRequests")],
)
def test_control_flow_exception_is_recorded(app: App, clock: ManualClock, error: Exception, output: str) -> None:
    job = submit(app, new_agent(app, scripted([error])), output_type=[str, DeferredToolRequests])
    fast_forward(app, clock)
    assert job.result(0).startswith(output)


def test_tool_runs_after_delivered_approval(app: App, clock: ManualClock) -> None:
    async def ask(ctx: RunContext[Any], requests: Any) -> Any:
        return DeferredToolResults(approvals={requests.approvals[0].tool_call_id: await app.wait_for_async("approval")})

    tool = scripted([ApprovalRequired(), "re_7"])
    job = submit(app, new_agent(app, tool, capabilities=[HandleDeferredToolCalls(ask)], repeatable=["ask"]))
    app.recover()
    assert job.info().wait == "approval"
    job.deliver("approval", True)
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


@pytest.mark.parametrize("is_streamed", [False, True])
def test_uncertain_parallel_tool_parks_job_until_resolved(app: App, clock: ManualClock, is_streamed: bool) -> None:
    async def consume(ctx: Any, events: Any) -> None:
        async for _ in events:
            pass

    tools = scripted([OSError()]), scripted(["sent"], "mail")
    handler = consume if is_streamed else None
    job = submit(app, new_agent(app, *tools, model=test_models.TestModel(), event_stream_handler=handler))
    app.recover()
    assert job.info().reason == "uncertain"
    (record,) = app.journal.effects(phase="uncertain")
    app.journal.resolve(record.key, Accepted("re_7"), expected_position=record.position, reason="checked")
    fast_forward(app, clock)
    assert job.result(0) == '{"refund":"re_7","mail":"sent"}'


@pytest.mark.parametrize("error, repeatable", [(NotPerformed("refused"), []), (OSError(), ["refund"])])
def test_tool_is_retried_if_that_is_safe(app: App, clock: ManualClock, error: Exception, repeatable: list[str]) -> None:
    job = submit(app, new_agent(app, scripted([error, "re_7"]), repeatable=repeatable))
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


@pytest.mark.parametrize("has_fallback, reason", [(False, "retry"), (True, "sleep")])
def test_model_outage_repeats_no_tool(app: App, clock: ManualClock, has_fallback: bool, reason: str) -> None:
    errors = [ModelHTTPError(503, "primary")]

    async def primary(messages: list[Any], info: Any) -> Any:
        if errors:
            raise errors.pop()
        return await respond(messages, info)

    fallback = [ModelFallback("spare")] if has_fallback else []
    models = {"spare": FunctionModel(respond)}
    job = submit(
        app, new_agent(app, scripted(["re_7"]), model=FunctionModel(primary), capabilities=fallback, models=models)
    )
    app.recover()
    assert job.info().reason == reason
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


def test_request_timeout_stops_a_hanging_model(app: App, clock: ManualClock, caplog: pytest.LogCaptureFixture) -> None:
    async def hang(messages: list[Any], info: Any) -> None:
        await asyncio.Event().wait()

    model, models = FunctionModel(hang, settings={"request_timeout": 0.2}), {"spare": FunctionModel(respond)}
    job = submit(
        app, new_agent(app, scripted(["re_7"]), model=model, capabilities=[ModelFallback("spare")], models=models)
    )
    fast_forward(app, clock)
    assert job.result(0) == "re_7"
    assert [record for record in caplog.records if record.name == "asyncio"] == []


def test_named_runs_replay_in_any_order(app: App, clock: ManualClock) -> None:
    agent, names = new_agent(app, scripted(["first", "second"])), ["a", "b"]

    @app.handler
    async def answer(prompt: str) -> dict[str, str]:
        outputs = {name: (await agent.run(prompt, run_id=name)).output for name in names}
        names.reverse()
        await app.sleep_async("replay", 1)
        return outputs

    job = answer.submit("go", id="1")
    fast_forward(app, clock)
    assert job.result(0) == {"a": "first", "b": "second"}


@pytest.mark.parametrize("advice", ["run_id=", "module level", "async def", "toolset"])
def test_run_that_cannot_be_replayed_is_rejected(app: App, advice: str) -> None:
    agent = new_agent(app, scripted(["re_7"]))

    async def answer(prompt: str) -> None:
        if advice == "module level":
            new_agent(app)
        toolsets = [FunctionToolset([scripted([], "mail")])] if advice == "toolset" else []
        await agent.run(prompt, toolsets=toolsets, run_id="a")
        await agent.run(prompt, run_id="a")

    function: Any = (lambda prompt: asyncio.run(answer(prompt))) if advice == "async def" else answer
    job = app.handler(function).submit("go", id="1")
    app.recover()
    assert str(job.info().error).startswith("UserError")
    assert advice in str(job.info().error)
    assert job.info().status == "parked" or advice == "toolset"


def test_consecutive_runs_are_numbered(app: App, clock: ManualClock) -> None:
    agent = new_agent(app, scripted([ApprovalRequired(), "re_7"]))

    @app.handler
    async def answer(prompt: str) -> str:
        first = await agent.run(prompt, output_type=[str, DeferredToolRequests])
        await app.sleep_async("approval", 1)
        results = first.output.build_results(approve_all=True)
        second = await agent.run(message_history=first.all_messages(), deferred_tool_results=results)
        await app.sleep_async("replay", 1)
        return str(second.output)

    job = answer.submit("go", id="1")
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


def test_concurrent_runs_keep_their_results_if_they_start_in_another_order(app: App, clock: ManualClock) -> None:
    agent, prompts = new_agent(app, scripted(["first", "second"])), ["a", "b"]
    outputs = []

    @app.handler
    async def answer(_: str) -> None:
        results = await asyncio.gather(*map(agent.run, prompts))
        outputs.append({prompt: result.output for prompt, result in zip(prompts, results, strict=True)})
        prompts.reverse()
        await app.sleep_async("replay", 1)

    job = answer.submit("go", id="1")
    fast_forward(app, clock)
    assert job.info().status == "completed"
    assert outputs[0] == outputs[1]
    assert set(outputs[0].values()) == {"first", "second"}


class Refund(BaseModel):
    order: int
    reference: UUID = Field(default_factory=uuid4)


def test_prompt_and_tool_argument_that_differ_in_a_replay_are_not_sent_again(app: App, clock: ManualClock) -> None:
    sent = []

    def refund(request: Refund) -> str:
        sent.append(request.reference)
        return "refunded"

    agent = new_agent(app, refund)

    @app.handler
    async def answer(prompt: str) -> str:
        result = await agent.run(f"It is {clock.now}. {prompt}")
        await app.sleep_async("replay", 1)
        return str(result.output)

    job = answer.submit("Refund order 7.", id="1")
    fast_forward(app, clock)
    assert (job.result(0), len(sent)) == ("refunded", 1)


def test_lookup_for_another_argument_than_was_sent_does_not_repeat_the_tool(app: App, clock: ManualClock) -> None:
    sent = []

    def refund(request: Refund) -> str:
        sent.append(request.reference)
        raise TimeoutError

    def find_refund(ctx: RunContext[Any], request: Refund) -> str:
        raise NotPerformed if request.reference not in sent else ConnectionError

    job = submit(app, new_agent(app, refund, reconcile={"refund": find_refund}))
    fast_forward(app, clock)
    assert (job.info().status, len(sent)) == ("parked", 1)


def test_first_run_has_stable_keys(app: App) -> None:
    submit(app, new_agent(app, scripted(["re_7"]), model=test_models.TestModel()))
    app.recover()
    job = "answer", 1, "1", "answer:1:1:support"
    assert app.journal.step_result(("support.step", *job, "", "model.request", 1)) is not None
    assert app.journal.record(("support.tool", *job, "pyd_ai_tool_call_id__refund", "refund", 1)) is not None


def test_agent_passes_the_replay_of_isolate_app_and_check(app: App, isolate_app: Any) -> None:
    clock = isolate_app(app)
    job = submit(app, new_agent(app, scripted(["re_7"])))
    app.recover()
    assert list(app.check()) == []
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


@pytest.mark.parametrize("result", ["x" * 100_000, BinaryContent(bytes(100_000), media_type="image/png")], ids=type)
def test_large_tool_result_is_recorded(app: App, clock: ManualClock, result: Any) -> None:
    seen = []

    async def model(messages: list[Any], info: Any) -> Any:
        seen.append(messages[-1].parts[0].content)
        return await respond(messages, info) if len(messages) == 1 else ModelResponse([TextPart("done")])

    job = submit(app, new_agent(app, scripted([result]), model=FunctionModel(model)))
    fast_forward(app, clock)
    assert job.result(0) == "done"
    assert getattr(seen[1], "data", seen[1]) == getattr(result, "data", result)


def test_lookup_may_return_a_large_model(app: App, clock: ManualClock) -> None:
    class Refund(BaseModel):
        receipt: str

    lookups = {"refund": lambda ctx, order: Refund(receipt="x" * 100_000)}
    job = submit(app, new_agent(app, scripted([OSError()]), reconcile=lookups))
    fast_forward(app, clock)
    assert job.result(0) == str({"receipt": "x" * 100_000})


def failing(errors: list[Exception]) -> Any:
    """Return a model that removes and raises the first error of the list, and responds once there is none."""

    async def model(messages: list[Any], info: Any) -> Any:
        if errors:
            raise errors.pop(0)
        return await respond(messages, info)

    return FunctionModel(model)


def submit_with_apology(app: App, agent: Any) -> tuple[Any, list[Exception], list[str]]:
    """Submit a job that apologizes if the run fails. Return it, the errors that it catches and the apologies."""
    caught: list[Exception] = []
    apologies: list[str] = []

    @app.effect
    async def apologize() -> None:
        apologies.append("sorry")

    @app.handler
    async def answer(prompt: str) -> str:
        try:
            return str((await agent.run(prompt)).output)
        except Exception as error:
            caught.append(error)
            await apologize()
            await app.sleep_async("replay", 1)
            return "sorry"

    return answer.submit("go", id="1"), caught, apologies


@pytest.mark.parametrize(
    "error",
    [
        ModelHTTPError(400, "m", "prompt too long"),
        ModelHTTPError.for_category(ModelContextWindowExceededError, status_code=413, model_name="m", body={"a": 1}),
        ModelContextWindowExceededError("m", "too long", provider_error_code="context_length_exceeded"),
        ContentFilterError("refused"),
    ],
    ids=repr,
)
def test_handler_can_act_on_a_rejected_request(app: App, clock: ManualClock, error: Exception) -> None:
    job, caught, apologies = submit_with_apology(app, new_agent(app, scripted([]), model=failing([error])))
    fast_forward(app, clock)
    assert (job.result(0), apologies) == ("sorry", ["sorry"])
    assert [(type(each), str(each)) for each in caught] == [(type(error), str(error))] * 2


def test_handler_can_act_on_a_rejection_by_every_fallback_model(app: App, clock: ManualClock) -> None:
    models = [failing([ModelHTTPError(status, "m", "x" * 5_000)]) for status in (400, 422)]
    job, caught, _ = submit_with_apology(app, new_agent(app, scripted([]), model=FallbackModel(*models)))
    fast_forward(app, clock)
    assert job.result(0) == "sorry"
    assert [[member.status_code for member in group.exceptions] for group in caught] == [[400, 422]] * 2  # type: ignore[attr-defined]  # groups


@pytest.mark.parametrize("status", [429, 503])
def test_handler_does_not_see_a_temporary_model_error(app: App, clock: ManualClock, status: int) -> None:
    agent = new_agent(app, scripted(["re_7"]), model=failing([ModelHTTPError(status, "m")]))
    job, caught, _ = submit_with_apology(app, agent)
    fast_forward(app, clock)
    assert (job.result(0), caught) == ("re_7", [])


def test_error_that_a_replay_would_repeat_parks_the_job_at_once(app: App) -> None:
    agent = new_agent(app, scripted(["re_7"]))

    @app.handler
    async def answer(prompt: str) -> None:
        await agent.run(prompt, usage_limits=UsageLimits(request_limit=1))

    job = answer.submit("go", id="1")
    app.recover()
    assert job.info().reason == "error"


def test_uncaught_rejection_parks_the_job_until_it_is_retried(app: App, clock: ManualClock) -> None:
    job = submit(app, new_agent(app, scripted(["re_7"]), model=failing([ModelHTTPError(401, "m", "bad key")])))
    fast_forward(app, clock)
    assert (job.info().reason, job.info().error.partition(":")[0]) == ("error", "ModelHTTPError")
    job.retry()
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


@pytest.mark.parametrize("primary, spare", [([400], []), ([503], [400])])
def test_rejection_and_fallback_repeat_no_tool(
    app: App, clock: ManualClock, primary: list[int], spare: list[int]
) -> None:
    first, second = (failing([ModelHTTPError(status, "m") for status in statuses]) for statuses in (primary, spare))
    options = {"model": first, "capabilities": [ModelFallback("spare")], "models": {"spare": second}}
    job = submit(app, new_agent(app, scripted(["re_7"]), **options))
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


def wait_for_approval(app: App, **options: Any) -> tuple[Any, str, Any]:
    """Run a job until it waits for an approval. Return the job, the resume token and the requests."""
    asked = []

    async def ask(ctx: RunContext[Any], requests: Any, token: str) -> None:
        asked.append((token, requests))
        assert len(asked) == 1

    tool = scripted([ApprovalRequired(), "re_7"])
    job = submit(app, new_agent(app, tool, capabilities=[HandleDeferredToolCalls(ask, **options)]))
    app.recover()
    assert job.info().reason == "message"
    return job, *asked[0]


def test_first_valid_answer_to_a_resume_token_counts(app: App, clock: ManualClock) -> None:
    job, token, requests = wait_for_approval(app)
    asyncio.run(resolve_external_event(app, token, {"approvals": True}))
    app.recover()
    assert job.info().reason == "message"
    assert asyncio.run(resolve_external_event(app, token, requests.build_results(approve_all=True)))
    assert not asyncio.run(fail_external_event(app, token, "too late"))
    fast_forward(app, clock)
    assert job.result(0) == "re_7"


@pytest.mark.parametrize("reason", ["on leave", "within 1 day"])
def test_failed_or_expired_token_denies_the_call(app: App, clock: ManualClock, reason: str) -> None:
    job, token, _ = wait_for_approval(app, timeout=timedelta(days=1))
    if reason == "on leave":
        asyncio.run(fail_external_event(app, token, reason))
    fast_forward(app, clock)
    assert reason in job.result(0)


@pytest.mark.parametrize("token", ["approval", "unknown:1:secret"])
def test_foreign_token_is_rejected(app: App, token: str) -> None:
    with pytest.raises(ValueError, match=r"malformed|unknown handler"):
        asyncio.run(resolve_external_event(app, token, True))


def test_run_outside_a_job_is_not_recorded(app: App) -> None:
    assert asyncio.run(new_agent(app, scripted(["re_7"])).run("go")).output == "re_7"
    assert list(app.journal.effects()) == []
