"""Sends log records to the task's log, at the caller's levels. It is imported only if the caller has set a level."""

import logging
from collections.abc import Callable
from typing import Any


class Handler(logging.StreamHandler):  # type: ignore[type-arg]
    def __init__(self, current_call: Callable[[], int | None]) -> None:
        super().__init__()
        self.current_call = current_call
        self.setFormatter(logging.Formatter(logging.BASIC_FORMAT))

    def format(self, record: logging.LogRecord) -> str:
        call = self.current_call()
        return super().format(record) if call is None else f"call {call}: {super().format(record)}"


def configure(levels: dict[str, int], current_call: Callable[[], int | None]) -> None:
    for name, level in levels.items():
        logging.getLogger(name).setLevel(level)
    handler = Handler(current_call)
    logging.root.addHandler(handler)
    basic_config = logging.basicConfig

    def replace_handler(**options: Any) -> None:
        """The function's own `basicConfig` would have no effect while the root logger has a handler."""
        logging.root.removeHandler(handler)
        basic_config(**options)

    logging.basicConfig = replace_handler
