"""Pickles the large parts of a value separately, so that their blobs do not depend on the rest of it."""

import copyreg
import functools
from collections import Counter
from collections.abc import Iterable, Iterator

from . import _blobs
from ._pickler import Pickler, SubstitutingPickler

# A container with more items, or further down, is one part.
ITEMS_MAX = 32
DEPTH_MAX = 4
PICKLING_HOOKS = ("__reduce_ex__", "__reduce__", "__getstate__")


def dump(value: object, blobs: dict[str, bytes]) -> Pickler:
    """A part that shares a mutable object with anything else stays in place, which keeps them sharing it."""
    large: dict[int, Pickler] = {}
    parts = {id(part): part for part in parts_of(value, DEPTH_MAX)}
    for identity, part in parts.items():
        pickler = Pickler(is_definition=False)
        pickler.dump(part)
        if pickler.output.tell() >= _blobs.BYTES_MIN:
            large[identity] = pickler
    mutable = {identity: pickler.mutable_objects() for identity, pickler in large.items()}
    while True:
        own_blobs: dict[str, bytes] = {}
        references: dict[int, object] = {
            identity: (number, pickler.finish(own_blobs)) for number, (identity, pickler) in enumerate(large.items())
        }
        rest = SubstitutingPickler(False, references)
        rest.dump(value)
        shared = shared_objects([rest.mutable_objects(), *(mutable[identity] for identity in large)]) if large else set()
        if not shared:
            break
        large = {identity: pickler for identity, pickler in large.items() if shared.isdisjoint(mutable[identity])}
    blobs.update(own_blobs)
    for pickler in large.values():
        rest.needs.update(pickler.needs)
    return rest


def shared_objects(memos: Iterable[dict[int, object]]) -> set[int]:
    counts = Counter(identity for memo in memos for identity in memo.keys())
    return {identity for identity, count in counts.items() if count > 1}


def parts_of(value: object, depth: int) -> Iterator[object]:
    children = children_of(value) if depth else None
    if children is None or len(children) > ITEMS_MAX:
        yield value
        return
    for child in children:
        yield from parts_of(child, depth - 1)


def children_of(value: object) -> list[object] | None:
    """None unless pickling the value is known to pickle these."""
    if type(value) is dict:
        return list(value.values())
    if type(value) is list or type(value) is tuple:
        return list(value)
    if type(value) is functools.partial:
        return [*value.args, *value.keywords.values()]
    kind = type(value)
    has_hook = any(getattr(kind, hook, None) is not getattr(object, hook, None) for hook in PICKLING_HOOKS)
    has_hook = has_hook or kind in copyreg.dispatch_table
    is_plain = kind.__new__ is object.__new__ and not has_hook and hasattr(value, "__dict__")
    return list(vars(value).values()) if is_plain else None
