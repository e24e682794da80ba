"""Pickles the globals and classes that a value needs from the script, each on its own. See `_task/script.py`.

A node can then tell which of them have changed. Two steps keep the objects that they share from being duplicated:
a definition that contains a global refers to it, and definitions that share anything else are also pickled as a group.
"""

import hashlib
import marshal
import types
from collections.abc import Iterable
from dataclasses import dataclass

from . import _classes, _code, _randomness
from ._bindings import bindings
from ._code import Namespace
from ._pickler import CachedFunction, Call, Needs, Pickler, SubstitutingPickler
from ._task import rebuild
from ._task.script import GLOBAL, MARSHAL_VERSION, METHODS, SKELETON, Bundle, Definition, Group, Name, Pickled

CODE_TYPES = (type, types.FunctionType, CachedFunction)


class DefinitionError(Exception):
    """A definition, which the message names, cannot be pickled. The cause says why."""


@dataclass
class Entry:
    """`value` is the script's object, and `source` what is pickled for it."""

    value: object
    source: object
    version: bytes
    pickled: Pickled
    needs: Needs
    needed_names: tuple[Name, ...]
    mutable: dict[int, object]
    blobs: dict[str, bytes]


def describe(name: Name) -> str:
    owner, attribute = name
    if owner == GLOBAL:
        return f"the global `{attribute}`"
    qualname = owner.rpartition("@")[0]
    return f"the class `{qualname}`" if attribute in (SKELETON, METHODS) else f"`{qualname}.{attribute}`"


def names_in(needs: Needs) -> tuple[Name, ...]:
    globals_ = [(GLOBAL, name) for name, namespace in needs.globals.items() if name in namespace]
    return (*globals_, *((key, part) for key in needs.classes for part in (SKELETON, METHODS)))


def source_of_global(name: str, value: object) -> object:
    """What a worker of a process pool would get by running the script, if that is not a copy of the value."""
    if _randomness.is_generator(value) and (constructor := _randomness.unseeded_constructor(name)):
        return Call(constructor)
    # After `from module import NAME`, the module's functions may fill the container, or compare with the sentinel.
    is_stateless = type(value) is object or (type(value) in (dict, list, set) and not value)
    if is_stateless and (module := _code.module_with(name, id(value))):
        return Call(rebuild.module_attribute, (module, name, value))
    return value


class Definitions:
    """A snapshot of the script. Each definition is pickled when it is first needed."""

    def __init__(self) -> None:
        self.entries: dict[Name, Entry] = {}
        self._namespaces: dict[str, Namespace] = {}

    def bundle(self, needs: Needs, blobs: dict[str, bytes]) -> bytes:
        """Everything that `needs` leads to. This extends `needs` by it."""
        reached = self._reach(needs)
        _randomness.check_seeding(frozenset(needs.codes))
        entries = {name: reached[name] for name in load_order(reached)}
        definitions: dict[Name, Definition] = {}
        for name, entry in entries.items():
            definitions[name] = (entry.version, entry.pickled, entry.needed_names, not entry.mutable)
        groups: list[Group] = []
        relinked: set[Name] = set()
        for names in sharing_components({name: entry.mutable for name, entry in entries.items() if name[1] != SKELETON}):
            sharing = {name: entries[name] for name in names}
            linked = link(sharing)
            for name, pickler in linked.items():
                targets = tuple((GLOBAL, str(target)) for target in pickler.substitutes.values())
                definitions[name] = (entries[name].version, pickler.finish(blobs), entries[name].needed_names + targets, False)
            relinked.update(linked)
            left = {name: linked[name].mutable_objects() if name in linked else sharing[name].mutable for name in names}
            if sharing_components(left):
                groups.append(pickle_together(sharing, blobs))
        for name in entries.keys() - relinked:
            blobs.update(entries[name].blobs)
        undefined = sorted(name for name in needs.globals if (GLOBAL, name) not in entries)
        bundle: Bundle = (definitions, groups, sorted(needs.submodules), undefined)
        return marshal.dumps(bundle, MARSHAL_VERSION)

    def share_objects_with(self, pickler: Pickler) -> bool:
        """Whether a pickled value and the definitions that it needs have a mutable object in common."""
        own = pickler.mutable_objects().keys()
        return any(not own.isdisjoint(entry.mutable) for entry in self._reach(pickler.needs).values())

    def _reach(self, needs: Needs) -> dict[Name, Entry]:
        reached: dict[Name, Entry] = {}
        queue = [needs]
        while queue:
            while queue:
                for name in self._add_needed(queue.pop()):
                    if name not in reached:
                        reached[name] = self.entries[name]
                        queue.append(reached[name].needs)
                        needs.update(reached[name].needs)
            if any("__subclasses__" in code.names for code in needs.codes):
                queue = missing_subclasses(needs)
        return reached

    def _add_needed(self, needs: Needs) -> list[Name]:
        names: list[Name] = []
        for attribute, namespace in list(needs.globals.items()):
            if attribute in namespace:
                self._add_global(attribute, namespace)
                names.append((GLOBAL, attribute))
        for key, cls in list(needs.classes.items()):
            if (key, METHODS) not in self.entries:
                self._add_class(key, cls)
            names += [(key, SKELETON), (key, METHODS)]
            names += [name for name in self.entries[key, METHODS].needed_names if name[0] == key]
        return names

    def _add_global(self, attribute: str, namespace: Namespace) -> None:
        name = (GLOBAL, attribute)
        value = namespace[attribute]
        if name not in self.entries:
            entry = self._add(name, value, source_of_global(attribute, value))
            if entry.mutable and not isinstance(value, CODE_TYPES):
                entry.version += b"%d" % bindings.generation(attribute, value)
            self._namespaces[attribute] = namespace
        elif self._namespaces[attribute] is not namespace and self.entries[name].value is not value:
            raise DefinitionError(describe(name)) from ValueError("two scripts have different values for it")

    def _add_class(self, key: str, cls: type) -> None:
        _classes.sent[key] = cls
        parts = _classes.take_apart(cls)
        self._add((key, SKELETON), parts.skeleton, parts.skeleton)
        for attribute, value in parts.data.items():
            self._add((key, attribute), value, value)
        methods = self._add((key, METHODS), parts.methods, parts.methods)
        methods.needed_names += tuple((key, attribute) for attribute in parts.data)
        self.entries[key, SKELETON].needed_names += ((key, METHODS),)

    def _add(self, name: Name, value: object, source: object) -> Entry:
        pickler = Pickler(is_definition=True)
        try:
            pickler.dump(source)
        except Exception as error:
            raise DefinitionError(describe(name)) from error
        if pickler.copies_generator:
            _randomness.warn_about_copy(describe(name))
        blobs: dict[str, bytes] = {}
        pickled = pickler.finish(blobs)
        version = hashlib.sha256(marshal.dumps(pickled, MARSHAL_VERSION)).digest()[:16]
        mutable = pickler.mutable_objects()
        if source is not value:
            mutable[id(value)] = value
        entry = Entry(value, source, version, pickled, pickler.needs, names_in(pickler.needs), mutable, blobs)
        self.entries[name] = entry
        return entry


def missing_subclasses(needs: Needs) -> list[Needs]:
    """Code that calls `__subclasses__` reaches classes without naming them."""
    pickler = Pickler(is_definition=True)
    pickler.dump([type.__subclasses__(cls) for cls in needs.classes.values()])
    # A notebook keeps the classes that it has since redefined.
    pickler.needs.classes = {
        key: cls
        for key, cls in pickler.needs.classes.items()
        if key not in needs.classes and (_classes.is_in_script(cls) or "<locals>" in key)
    }
    needs.update(pickler.needs)
    return [pickler.needs] if pickler.needs.classes else []


def load_order(entries: dict[Name, Entry]) -> Iterable[Name]:
    """Unpickling an instance can run its methods, so what they may use comes first.

    The rest follows the script's order, which is then also the order of `__subclasses__`.
    """
    if not any(owner for owner, _ in entries):
        return entries
    positions = {name: position for position, name in enumerate(_code.main_namespace().copy())}

    def rank(name: Name) -> tuple[int, int]:
        owner, attribute = name
        entry = entries[name]
        if owner != GLOBAL:
            return 3, 0
        is_code = isinstance(entry.value, CODE_TYPES)
        if not entry.needs.classes and (is_code or not entry.needs.codes):
            return 0, 0
        return 1 if is_code else 2, positions.get(attribute, 0)

    return sorted(entries, key=rank)


def sharing_components(objects: dict[Name, dict[int, object]]) -> list[list[Name]]:
    """The sets of two or more definitions that are connected by shared objects, each in the order of `objects`."""
    owners: dict[int, Name] = {}
    components: dict[Name, set[Name]] = {}
    for name, own in objects.items():
        if others := {owners[identity] for identity in own.keys() & owners.keys()}:
            merged = {name}.union(*(components.get(other, {other}) for other in others))
            components |= dict.fromkeys(merged, merged)
        owners |= dict.fromkeys(own, name)
    distinct = {id(components[name]): components[name] for name in objects if name in components}
    return [[name for name in objects if name in component] for component in distinct.values()]


def link(entries: dict[Name, Entry]) -> dict[Name, SubstitutingPickler]:
    """Pickles those again that contain one of the globals, with a reference to it. References never form a cycle."""
    linked: dict[Name, SubstitutingPickler] = {}
    for name, entry in entries.items():
        substitutes: dict[int, object] = {}
        for other_name, other in entries.items():
            if other_name[0] != GLOBAL or other_name == name or id(other.value) not in entry.mutable:
                continue
            is_later_alias = other.value is entry.value and other_name < name
            if is_later_alias or id(entry.value) not in other.mutable:
                substitutes.setdefault(id(other.value), other_name[1])
        if substitutes:
            linked[name] = SubstitutingPickler(True, substitutes)
            linked[name].dump(entry.source)
    return linked


def pickle_together(entries: dict[Name, Entry], blobs: dict[str, bytes]) -> Group:
    names = sorted(entries, key=lambda name: name[1] != METHODS)
    pickler = Pickler(is_definition=True)
    for name in names:
        pickler.dump(entries[name].source)
    return tuple(names), pickler.finish(blobs)
