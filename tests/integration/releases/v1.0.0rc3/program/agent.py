"""Runs of a Pydantic AI agent. Each prompt lists the tools that the model calls."""

import asyncio

from pydantic_ai import Agent, DeferredToolResults, RunContext, Tool
from pydantic_ai.capabilities import HandleDeferredToolCalls
from pydantic_ai.messages import ModelResponse, TextPart, ToolCallPart
from pydantic_ai.models.function import FunctionModel

from common import *
from journal import App
from journal.contrib.pydantic_ai import JournalDurability, resolve_external_event
from journal.testing import fast_forward

app = App(LOCATION, **OPTIONS)


def model(messages, info):
    prompt = messages[0].parts[-1].content
    tools = prompt.split()
    results = [part.content for message in messages for part in message.parts if part.part_kind == "tool-return"]
    turn = len(results)
    note(f"model turn {turn} of {prompt}")
    if turn == len(tools):
        return ModelResponse([TextPart("; ".join(results))])
    tool, _, fault = tools[turn].partition(":")
    return ModelResponse([ToolCallPart(tool, {"what": f"tool {turn} of {prompt}. {fault}"}, f"call-{turn}")])


def search(what: str) -> str:
    return note(what)


def mail(what: str) -> str:
    return perform(what)


def find_mail(ctx: RunContext, what: str) -> str:
    return find()


def close(what: str) -> str:
    return send(what)


@app.effect(once_per=lambda what: what)
async def pay_back(what: str) -> str:
    return send(what)


async def refund(what: str) -> str:
    return await pay_back(what)


def ask(ctx, pending, token):
    note(f"approval of {ctx.prompt}", token=token, call=pending.approvals[0].tool_call_id)


agent = Agent(
    FunctionModel(model),
    name="support",
    tools=[search, mail, Tool(refund, durable=False), Tool(close, requires_approval=True)],
    capabilities=[
        HandleDeferredToolCalls(ask),
        JournalDurability(app, reconcile={"mail": find_mail}, repeatable=["search", "refund"]),
    ],
)


@app.handler
async def answer(prompt: str) -> str:
    return (await agent.run(prompt, run_id="fixed" if "refused" in prompt else None)).output


def start():
    answer.submit("search mail close mail", id="approval")
    answer.submit("refund close", id="refund")
    answer.submit("mail:refused search", id="retry")
    app.recover()
    answer.submit("search mail:killed-after mail", id="interrupted")
    run_until_it_hangs(app.recover)
    kill()


def finish():
    for request in requests():
        if "token" in request:
            results = DeferredToolResults(approvals={request["call"]: True})
            asyncio.run(resolve_external_event(app, request["token"], results))
    fast_forward(app, clock)
    app.close()
