"""Lists what a release offers, one item a line."""

import re
import tempfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any

from .processes import PEERS, PYTHON, Dev, job_spec, run, search

# A decoded protobuf message: the values by field number.
Fields = dict[int, list[Any]]

DAEMONS = ["dev", "server", "store", "apiserver", "controllers", "scheduler", "agent"]


def command_lines(raftsman: Path, words: Sequence[str] = ()) -> Iterator[str]:
    text = run(raftsman, *words, "--help").stdout
    name = " ".join(["raftsman", *words])
    yield f"command {name}"
    arguments = re.search(r"^Arguments:\n(.*?)^Options:", text, re.M | re.S)
    for number, _ in enumerate(re.findall(r"^  [<\[][A-Z_]+", arguments[1] if arguments else "", re.M), 1):
        yield f"argument {name} {number}"
    flags = []
    for block in re.split(r"^(?=  -\w, --| {6}--)", text.split("\nExample")[0], flags=re.M)[1:]:
        short, flag, value = search(r"^ +(?:(-\w), )?(--[\w-]+)( <)?", block).groups()
        block = " ".join(block.split())
        flags.append(flag[2:])
        yield f"flag {name} {flag}{' VALUE' if value else ''}"
        if short:
            yield f"short {name} {flag} {short}"
        yield from (f"env {name} {flag} {variable}" for variable in re.findall(r"\[env: (\w+)=", block))
        values = re.findall(r"(?<= - )([\w-]+)(?=:| - | \[|$)", block.partition("Possible values:")[2])
        for listed in re.findall(r"\[possible values: ([^]]*)\]", block):
            values += listed.split(", ")
        yield from (f"value {name} {flag} {value}" for value in values)
    if len(words) == 1 and words[0] in DAEMONS:
        yield from (f"config {words[0]} {key}" for key in config_keys(raftsman, words[0], flags))
    commands = re.search(r"^Commands:\n(.*?)\n\n", text, re.M | re.S)
    for command in re.findall(r"^  (\w[\w-]*)", commands[1] if commands else "", re.M):
        if command != "help":
            yield from command_lines(raftsman, (*words, command))


def config_keys(raftsman: Path, daemon: str, keys: list[str]) -> list[str]:
    """The keys that a config file may set. The unknown flag ends the daemon once it has read the file."""
    with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
        while True:
            Path(file.name).write_text(f"[{daemon}]\n" + "".join(f"{key} = []\n" for key in keys))
            done = run(raftsman, daemon, "--config", file.name, "--no-such-flag", check=False)
            if done.returncode == 2:
                return keys
            keys.remove(search(r'(?:has no|unknown) setting "(.*?)"', done.stderr)[1])


def decode(message: bytes) -> Fields:
    """A protobuf message of varints and length-delimited fields: the values by field number."""
    at = 0

    def varint() -> int:
        nonlocal at
        value = shift = 0
        while True:
            byte, at = message[at], at + 1
            value, shift = value | (byte & 127) << shift, shift + 7
            if byte < 128:
                return value

    fields: Fields = {}
    while at < len(message):
        tag, number = varint(), varint()
        value: int | bytes = number
        if tag & 7 == 2:
            value, at = message[at : at + number], at + number
        fields.setdefault(tag >> 3, []).append(value)
    return fields


def rpc_lines(port: str, url: str, flags: list[str]) -> Iterator[str]:
    """The RPCs that a port serves, by reflection, and every field that they reach."""
    grpcurl = [PEERS / "grpcurl", *flags]
    address = url.removeprefix("https://")
    served = run(*grpcurl, address, "list").stdout.split()
    with tempfile.NamedTemporaryFile() as descriptors:
        run(*grpcurl, "-protoset-out", descriptors.name, address, "describe")
        files = [decode(file) for file in decode(descriptors.read())[1]]
    messages: dict[str, Fields] = {}
    enums: dict[str, Fields] = {}
    reached: list[str] = []

    def text(fields: Fields, number: int) -> str:
        return str(fields.get(number, [b""])[0], "utf-8")

    def collect(scope: str, message_bytes: list[bytes], enum_bytes: list[bytes]) -> None:
        for enum in map(decode, enum_bytes):
            enums[f"{scope}.{text(enum, 1)}"] = enum
        for message in map(decode, message_bytes):
            name = f"{scope}.{text(message, 1)}"
            messages[name] = message
            collect(name, message.get(3, []), message.get(4, []))

    for file in files:
        collect(f".{text(file, 2)}", file.get(4, []), file.get(5, []))
        for service in map(decode, file.get(6, [])):
            name = f"{text(file, 2)}.{text(service, 1)}"
            for method in map(decode, service.get(2, []) if name in served else []):
                sides = [f"{'stream ' * method.get(flag, [0])[0]}{text(method, kind)[1:]}" for kind, flag in [(2, 5), (3, 6)]]
                yield f"rpc {port} {name}/{text(method, 1)} {sides[0]} -> {sides[1]}"
                reached += [text(method, 2), text(method, 3)]
    while reached:
        name = reached.pop()
        for value in map(decode, enums.pop(name, {}).get(2, [])):
            yield f"enum {name[1:]} {text(value, 1)} = {value.get(2, [0])[0]}"
        for field in map(decode, messages.pop(name, {}).get(2, [])):
            kind = ("repeated " if field[4] == [3] else "") + (text(field, 6)[1:] or f"type{field[5][0]}")
            yield f"field {name[1:]} {text(field, 1)} = {field[3][0]} {kind}"
            reached.append(text(field, 6))


def interface(raftsman: Path, python_path: Path, work: Path) -> str:
    lines = set(command_lines(raftsman))
    lines.update(run("env", f"PYTHONPATH={python_path}", PYTHON, Path(__file__).with_name("python_interface.py")).stdout.splitlines())
    dev = Dev(raftsman, work / "interface", "--runtime=simulated")
    dev.wait(dev.create("/apis/batch/v1/namespaces/default/jobs", "counted", spec=job_spec("true")), "Complete")
    lines.update(rpc_lines("api", dev.urls["api"], [f"--cacert={dev.pki}/ca.crt", "-H", f"authorization: Bearer {dev.token}"]))
    lines.update(rpc_lines("store", dev.urls["client"], dev.store_flags))
    groups = [f"/apis/{version['groupVersion']}" for group in dev.get("/apis")["groups"] for version in group["versions"]]
    for group in ["/api/v1", *groups]:
        lines.update(f"rest {group}/{kind['name']} {verb}" for kind in dev.get(group)["resources"] for verb in kind["verbs"])
    for port, name in [("api", "api"), ("client", "store")]:
        families = re.findall(r"^# TYPE (\S+ \S+)", dev.request("/metrics", port=port), re.M)
        lines.update(f"metric {name} {family}" for family in families)
    dev.process.terminate()
    dev.process.wait()
    return "".join(f"{line}\n" for line in sorted(lines))
