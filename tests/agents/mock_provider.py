"""A model provider on loopback, for the libraries' real clients. It speaks Chat Completions and Responses.

Each model has a script, with an entry for each request that it has not seen before: a text, a list of texts and
(tool, arguments), a `Failure`, `Cut`, `Broken`, or a function that returns one of these.
"""

import json
import re
import threading
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import openai


@dataclass
class Failure:
    status: int
    headers: dict = field(default_factory=dict)
    code: str | None = None


class Cut:
    """The token limit is reached before any text."""


class Broken:
    """The connection ends in the middle of the answer."""


def words(text):
    return re.findall(r"\S+\s*", text)


def chat_reply(request, text, calls, *, cut):
    calls = [
        {"index": n, "id": call_id, "type": "function", "function": {"name": name, "arguments": arguments}}
        for n, (call_id, name, arguments) in enumerate(calls)
    ]
    head = {"id": "r", "created": 1, "model": request["model"], "object": "chat.completion"}
    usage = {"prompt_tokens": 30, "completion_tokens": 20, "total_tokens": 50}
    end = {"index": 0, "finish_reason": "length" if cut else "tool_calls" if calls else "stop"}
    if not request.get("stream"):
        return {
            **head,
            "usage": usage,
            "choices": [
                {**end, "message": {"role": "assistant", "content": text or None, "tool_calls": calls or None}}
            ],
        }
    deltas = [*({"content": word} for word in words(text)), *({"tool_calls": [call]} for call in calls)]
    chunks = [*({"choices": [{"index": 0, "delta": delta}]} for delta in deltas), {"choices": [{**end, "delta": {}}]}]
    if (request.get("stream_options") or {}).get("include_usage"):
        chunks.append({"choices": [], "usage": usage})
    return [{**head, "object": "chat.completion.chunk", **chunk} for chunk in chunks]


def responses_reply(request, text, calls, *, cut):
    message_id = f"msg_{len(request['input'])}"
    output = [
        {
            "type": "message",
            "id": message_id,
            "role": "assistant",
            "status": "completed",
            "content": [{"type": "output_text", "text": text, "annotations": []}],
        }
    ] * bool(text)
    output += [
        {"type": "function_call", "id": f"fc_{call_id}", "call_id": call_id, "name": name, "arguments": arguments}
        for call_id, name, arguments in calls
    ]
    head = {"id": "r", "created_at": 1, "model": request["model"], "object": "response", "output": []}
    whole = {
        **head,
        "output": output,
        "status": "incomplete" if cut else "completed",
        "incomplete_details": {"reason": "max_output_tokens"} if cut else None,
        "usage": {
            "input_tokens": 30,
            "output_tokens": 20,
            "total_tokens": 50,
            "input_tokens_details": {"cached_tokens": 4},
            "output_tokens_details": {"reasoning_tokens": 5},
        },
    }
    if not request.get("stream"):
        return whole
    return [
        {"type": "response.created", "response": {**head, "status": "in_progress"}},
        *(
            {
                "type": "response.output_text.delta",
                "item_id": message_id,
                "output_index": 0,
                "content_index": 0,
                "delta": word,
            }
            for word in words(text)
        ),
        *(
            {"type": f"response.output_item.{state}", "output_index": n, "item": item}
            for n, item in enumerate(output)
            if "call_id" in item
            for state in ("added", "done")
        ),
        {"type": f"response.{whole['status']}", "response": whole},
    ]


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"  # connections stay open, and so belong to one event loop
    disable_nagle_algorithm = True

    def do_POST(self):
        request = json.loads(self.rfile.read(int(self.headers["content-length"])))
        number, turn = self.server.turn_of(request)
        if self.server.refuses_usage and "stream_options" in request:
            turn = Failure(400, code="unknown parameter: stream_options")
        if isinstance(turn, Failure):
            self.reply({"error": {"message": "no", "code": turn.code}}, turn.status, turn.headers)
            return
        parts = [] if turn is Cut else ["Half an answer"] if turn is Broken else [turn] if type(turn) is str else turn
        text = "".join(part for part in parts if isinstance(part, str))
        calls = [
            (f"c{number}_{n}", part[0], json.dumps(part[1])) for n, part in enumerate(parts) if isinstance(part, tuple)
        ]
        reply = responses_reply if self.path.endswith("responses") else chat_reply
        self.close_connection = turn is Broken
        self.reply(reply(request, text, calls, cut=turn is Cut), 200, {})

    def reply(self, body, status, headers):
        streams = isinstance(body, list)
        data = ("".join(f"data: {json.dumps(one)}\n\n" for one in body) if streams else json.dumps(body)).encode()
        self.send_response_only(status)
        for name, value in {
            "content-type": "text/event-stream" if streams else "application/json",
            "content-length": len(data),
            **headers,
        }.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(data[: len(data) // 2] if self.close_connection else data)


class Provider(ThreadingHTTPServer):
    """`requests` has all that were made, without their choice of streaming."""

    refuses_usage = False

    def __init__(self, api):
        super().__init__(("127.0.0.1", 0), Handler)
        self.api, self.scripts, self.requests = api, {}, []
        self.client = openai.AsyncOpenAI(
            api_key="none",
            base_url=f"http://127.0.0.1:{self.server_port}",
            max_retries=0,
            http_client=openai.DefaultAsyncHttpxClient(trust_env=False),
        )
        threading.Thread(target=self.serve_forever, args=[0.01], daemon=True).start()

    def script(self, *turns):
        """Return the name of a new model. Its last entry also answers all later requests."""
        name = f"model{len(self.scripts)}"
        self.scripts[name] = turns, {}
        return name

    def turn_of(self, request):
        turns, numbers = self.scripts[request["model"]]
        text = json.dumps({key: value for key, value in request.items() if "stream" not in key}, sort_keys=True)
        self.requests.append(text)
        number = numbers.setdefault(text, len(numbers))
        turn = turns[min(number, len(turns) - 1)]
        return number, turn() if callable(turn) and not isinstance(turn, type) else turn
