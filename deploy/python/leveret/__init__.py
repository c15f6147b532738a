"""A RabbitMQ-compatible broker for tests.

    with leveret.start() as broker:
        connection = pika.BlockingConnection(pika.URLParameters(broker.url))

With pytest, use the fixture leveret_broker or leveret_vhost.
"""

from __future__ import annotations

import collections
import datetime
import json
import os
import subprocess
import sys
import threading
import warnings
from collections.abc import Iterable, Mapping
from http.client import HTTPConnection  # by name, so that vcrpy does not record and replay our requests
from pathlib import Path
from typing import IO, Any, Union
from urllib.parse import quote, urlsplit

__all__ = ["Broker", "Definitions", "Duration", "LeveretError", "VirtualHost", "start"]

Definitions = Union[Mapping[str, Any], str, "os.PathLike[str]"]
"""Definitions in the format of RabbitMQ's export, or the path of a JSON file with them."""

Duration = Union[datetime.timedelta, float]
"""A timedelta, or a number of seconds."""

_BINARY = Path(__file__).parent / "bin" / ("leveret.exe" if os.name == "nt" else "leveret")
_HEADERS = {"Authorization": "Basic Z3Vlc3Q6Z3Vlc3Q=", "Content-Type": "application/json"}  # guest:guest
_LOG_LINES = 1000
_STOP_SECONDS = 5

# A broker stops when its standard input closes, so a forked child must not keep that pipe open.
_pipes: set[IO[str]] = set()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=lambda: [pipe.close() for pipe in _pipes])


class LeveretError(Exception):
    """The broker did not start, or refused a request."""


def start(*, enable: str | Iterable[str] = (), definitions: Definitions | None = None,
          config: Mapping[str, object] | None = None, binary: str | os.PathLike[str] = _BINARY) -> Broker:
    """Start a broker in memory, on free ports. Use the result in a with statement, or call its stop().

    enable names further protocols and plugins, such as ["kafka", "mqtt"]. The definitions are loaded now, and into
    each new virtual host. config has settings of rabbitmq.conf, such as {"consumer_timeout": 60000}.
    """
    command = [os.fspath(binary), "test-server"]
    command += [f"--enable={name}" for name in ([enable] if isinstance(enable, str) else enable)]
    for key, value in (config or {}).items():
        command.append(f"--set={key}={json.dumps(value) if isinstance(value, bool) else value}")
    return Broker(command, None if definitions is None else _read(definitions))


def _read(definitions: Definitions) -> bytes:
    return json.dumps(definitions).encode() if isinstance(definitions, Mapping) else Path(definitions).read_bytes()


def _milliseconds(duration: Duration) -> int:
    return round(1000 * (duration.total_seconds() if isinstance(duration, datetime.timedelta) else duration))


def _path(*segments: str) -> str:
    return "/".join(quote(segment, safe="") for segment in segments)


class VirtualHost:
    """A namespace for queues, exchanges, policies and fault rules."""

    def __init__(self, broker: Broker, name: str) -> None:
        self.broker = broker
        self.name = name
        self._stopped = False

    @property
    def url(self) -> str:
        """The AMQP URL of this virtual host."""
        return self.broker.urls["amqp"].rpartition("/")[0] + "/" + _path(self.name)

    def load_definitions(self, definitions: Definitions) -> None:
        """Create the queues, exchanges, bindings, policies and schedules of the definitions in this virtual host."""
        self._load(_read(definitions))

    def _load(self, definitions: bytes) -> None:
        path = "definitions" if self.name == "/" else _path("definitions", self.name)
        for w in self.broker.api("POST", path + "?for_test=true", definitions)["warnings"]:
            warnings.warn(f"Leveret: {w['section']} {w['name']}: {w['text']}", stacklevel=3)

    def queue_length(self, queue: str) -> int:
        """Return the number of messages in a queue, including unacknowledged and scheduled ones."""
        self.broker.advance_clock(0)  # the broker first handles what clients have sent
        return int(self.broker.api("GET", _path("queues", self.name, queue))["messages_stored"])

    def set_fault(self, name: str, **rule: object) -> None:
        """Set a fault rule, as in set_fault("flaky", on="publish", do="nack", times=1)."""
        self.broker.api("PUT", _path("parameters", "fault", self.name, name), {"value": rule})

    def clear_fault(self, name: str) -> None:
        """Delete a fault rule, which also ends its running action."""
        self.broker.api("DELETE", _path("parameters", "fault", self.name, name))

    def stop(self) -> None:
        """Delete the virtual host with its messages, and close its connections."""
        if not self._stopped and not self.broker._stopped:
            self._stopped = True
            self.broker.api("DELETE", _path("vhosts", self.name))

    def __enter__(self) -> VirtualHost:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        try:
            if error is not None:
                print("Leveret's log:\n" + self.broker.log(), file=sys.stderr)
        finally:
            self.stop()


class Broker(VirtualHost):
    """A running broker, which start() returns. The methods of VirtualHost apply to its virtual host "/"."""

    urls: dict[str, str]
    """The URL of "amqp", "http", "metrics" and each enabled protocol. "kafka" is HOST:PORT."""

    def __init__(self, command: list[str], definitions: bytes | None) -> None:
        super().__init__(self, "/")
        self._definitions = definitions
        self._clock_moved = False
        self._lines: collections.deque[str] = collections.deque(maxlen=_LOG_LINES)
        # In a session of its own, the broker survives Ctrl-C in a debugger.
        self._process = process = subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, encoding="utf-8",
            errors="replace", start_new_session=True)
        assert process.stdin and process.stdout and process.stderr
        self._stdin = process.stdin
        _pipes.add(self._stdin)
        self._reader = threading.Thread(target=self._read_log, args=[process.stderr], daemon=True)
        self._reader.start()
        try:
            with process.stdout:
                ready = process.stdout.readline()
            if not ready:
                self.stop()
                raise LeveretError("the broker did not start:\n" + self.log())
            self.urls = json.loads(ready)
            if definitions is not None:
                self._load(definitions)
        except BaseException:
            self.stop()
            raise

    def _read_log(self, pipe: IO[str]) -> None:
        with pipe:
            for line in pipe:
                self._lines.append(line)

    def vhost(self, name: str | None = None) -> VirtualHost:
        """Create a virtual host that has only the definitions given to start().

        With a name, return that existing virtual host instead. Its stop() does not delete it.
        """
        if name is not None:
            self.api("GET", _path("vhosts", name))
            existing = VirtualHost(self, name)
            existing._stopped = True
            return existing
        vhost = VirtualHost(self, "test-" + os.urandom(6).hex())
        self.api("PUT", _path("vhosts", vhost.name), {})  # gives guest all permissions in it
        if self._definitions is not None:
            vhost._load(self._definitions)
        return vhost

    def advance_clock(self, by: Duration, consumer_wait: Duration | None = None) -> datetime.datetime:
        """Advance the clock of all virtual hosts, and return the new time.

        Before each timer, consumers get consumer_wait of real time to acknowledge a delivery. The default is a second.
        """
        request = {"ms": _milliseconds(by)}
        if consumer_wait is not None:
            request["consumer_wait_ms"] = _milliseconds(consumer_wait)
        self._clock_moved |= request["ms"] > 0
        now = self.api("POST", "leveret/clock/advance", request)["now"]
        return datetime.datetime.fromtimestamp(now / 1000, datetime.timezone.utc)

    def api(self, method: str, path: str, body: object = None) -> Any:
        """Call the HTTP API as guest, and return the decoded response. The path follows "/api/"."""
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        connection = HTTPConnection(urlsplit(self.urls["http"]).netloc)
        try:
            connection.request(method, "/api/" + path, data, _HEADERS)
            response = connection.getresponse()
            text = response.read()
        finally:
            connection.close()
        if response.status >= 400:
            raise LeveretError(f"{method} /api/{path}: {response.status} {text.decode(errors='replace').strip()}")
        return json.loads(text) if text else None

    def log(self) -> str:
        """Return the last 1,000 lines of the broker's log."""
        return "".join(self._lines.copy())

    def stop(self) -> None:
        """Stop the broker, which discards its messages."""
        self._stopped = True
        self._stdin.close()
        _pipes.discard(self._stdin)
        try:
            self._process.wait(_STOP_SECONDS)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()
        self._reader.join()

    def __enter__(self) -> Broker:
        return self

    def __exit__(self, error: type[BaseException] | None, *_: object) -> None:
        self.stop()  # first, so that the log is complete
        super().__exit__(error)
