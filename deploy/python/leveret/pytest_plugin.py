"""The pytest fixtures. pytest finds them through the wheel's entry point."""

from __future__ import annotations

import os
from collections.abc import Generator, Iterator
from typing import Any

import pytest

import leveret

_in_use: set[leveret.Broker] = set()  # by the fixtures below, which a failing fixture may use without the test


@pytest.fixture(scope="session")
def leveret_options() -> dict[str, Any]:
    """The arguments of leveret.start(). Override this fixture to enable protocols or to load definitions."""
    return {}


@pytest.fixture
def leveret_broker(leveret_options: dict[str, Any]) -> Iterator[leveret.Broker]:
    """A broker for this test alone."""
    with leveret.start(**leveret_options) as broker:
        _in_use.add(broker)
        yield broker
        _in_use.remove(broker)


@pytest.fixture(scope="session")
def _leveret_shared() -> Iterator[dict[str, leveret.Broker]]:
    """The shared brokers, by process and options."""
    brokers: dict[str, leveret.Broker] = {}
    yield brokers
    for broker in brokers.values():
        broker.stop()


@pytest.fixture
def leveret_vhost(_leveret_shared: dict[str, leveret.Broker],
                  leveret_options: dict[str, Any]) -> Iterator[leveret.VirtualHost]:
    """A clean virtual host, on a broker that the tests of this process share."""
    key = f"{os.getpid()} {leveret_options}"  # a forked test could not tell its parent that it has moved the clock
    broker = _leveret_shared.pop(key, None) or leveret.start(**leveret_options)
    reusable = False
    try:
        broker._lines.clear()
        _in_use.add(broker)
        with broker.vhost() as vhost:
            yield vhost
        reusable = not broker._stopped and not broker._clock_moved  # the next test expects the real time
    finally:
        _in_use.discard(broker)
        if reusable:
            _leveret_shared[key] = broker
        else:
            broker.stop()


@pytest.hookimpl(hookwrapper=True)  # type: ignore[misc]
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, None]:
    """Add the log of each broker that a fixture has given to a failed test."""
    report = (yield).get_result()
    if report.failed:
        values = (getattr(item, "funcargs", None) or {}).values()
        for broker in _in_use | {value.broker for value in values if isinstance(value, leveret.VirtualHost)}:
            report.sections.append(("Leveret's log", broker.log()))
