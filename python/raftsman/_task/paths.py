"""Makes the caller's absolute paths lead to the uploaded files.

A script computes paths such as `Path(__file__).parent / "data"` on the client. A symbolic link from the client's
directory to its upload makes them valid without changing any value.
"""

import os

MOUNTS = "/proc/self/mounts"


def adopt(client_directory: str, client_script: str | None, import_path: list[str]) -> str | None:
    """Creates the links that it can, and returns the script's `__file__`."""
    places = with_parents(client_directory, os.getcwd())
    uploaded = None
    if client_script:
        directory, name = os.path.split(client_script)
        copies = (f"{entry}/{name}" for entry in import_path)
        if uploaded := next(filter(os.path.isfile, copies), None):
            places += with_parents(directory, os.path.dirname(uploaded))
    for client, node in sorted(places):
        link(client, node)
    return uploaded if uploaded and client_script and not os.path.exists(client_script) else client_script


def with_parents(client: str, node: str) -> list[tuple[str, str]]:
    """If `/home/me/project/src` is `/work/src`, then `/home/me/project` is `/work`."""
    client_parent, client_name = os.path.split(client)
    node_parent, node_name = os.path.split(node)
    if client_name != node_name or "/" in (client_parent, node_parent):
        return [(client, node)]
    return [(client, node), *with_parents(client_parent, node_parent)]


def is_temporary(path: str) -> bool:
    """Whether a file here ends with the container. In a volume it would stay, and in the host's root of `--image-root`."""
    with open(MOUNTS, errors="replace") as file:
        kinds = {fields[1]: fields[2] for fields in map(str.split, file)}
    path = os.path.realpath(path)
    while path not in kinds and path != "/":
        path = os.path.dirname(path)
    return kinds.get(path) == "tmpfs" or (path == "/" and kinds.get(path) == "overlay")


def link(client: str, node: str) -> None:
    """Replaces nothing, and links only to a directory that has uploads."""
    if os.path.lexists(client) or all(name.startswith(".") for name in os.listdir(node)) or not is_temporary(client):
        return
    try:
        os.makedirs(os.path.dirname(client), exist_ok=True)
        os.symlink(node, client)
    except OSError:
        # The container's user cannot write there. A call that needs such a path raises FileNotFoundError.
        pass
