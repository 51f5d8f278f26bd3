"""Records the state that a saved plan depends on, and finds what has changed since.

A *saved plan* is a deployment that was previewed and stored, to be applied later.  It depends on
the specs of its stack, on the networks, secrets and configs that those specs use, and on the nodes
on which it starts tasks.  That state is the plan's *basis*.  Status reports of tasks do not change
it.
"""

from collections.abc import Collection, Iterator, Mapping

import msgspec

from swarmd.explain import fields
from swarmd.model.payload import payload_references
from swarmd.model.settings import home_service
from swarmd.model.spec import ServiceSpec
from swarmd.stacks.content import Key, live, members
from swarmd.store.view import View

#: The state of an object or node, as the text of each field by its name.
_State = Mapping[str, str]


class Basis(msgspec.Struct, frozen=True, kw_only=True):
    """The state that a plan was made for."""

    #: The state of each object. It is empty for an object that did not exist.
    objects: tuple[tuple[Key, _State], ...]
    #: The state of each node, by its id.
    nodes: Mapping[str, _State]


def basis_of(before: View, after: View, stack: str, hostnames: Collection[str]) -> Basis:
    """The basis of a plan that turns `before` into `after` and starts tasks on these hosts."""
    keys = sorted({*members(before, stack), *_list_used_keys(after, stack)})
    node_ids = [
        node.id for node in before.nodes().values() if (node.hostname or node.id) in hostnames
    ]
    return Basis(
        objects=tuple((key, _describe_object(before, key)) for key in keys),
        nodes={node_id: _describe_node(before, node_id, keys) for node_id in node_ids},
    )


def changed_since(view: View, stack: str, basis: Basis) -> list[str]:
    """Describe each object or node that differs from the basis, in one sentence each.

    The sentences name fields but no values, because values may be secret.
    """
    objects: dict[Key, _State] = {key: {} for key in members(view, stack)}
    objects.update(basis.objects)
    sentences = [
        *(
            _describe_change(" ".join(key), old_state, _describe_object(view, key))
            for key, old_state in objects.items()
        ),
        *(
            _describe_change(
                f"node {old_state['hostname']}", old_state, _describe_node(view, node_id, objects)
            )
            for node_id, old_state in basis.nodes.items()
        ),
    ]
    return [text for text in sentences if text]


def _describe_change(subject: str, old: _State, new: _State) -> str:
    if old == new:
        return ""
    if not (old and new):
        return f"{subject} was {'created' if new else 'removed'}"
    if old["id"] != new["id"]:
        return f"{subject} was replaced"
    keys = sorted(key for key in {*old, *new} if old.get(key) != new.get(key))
    return f"{subject} has changed ({', '.join(keys)})"


def _list_used_keys(view: View, stack: str) -> Iterator[Key]:
    for key, member in members(view, stack).items():
        yield key
        if isinstance(member.spec, ServiceSpec):
            template = member.spec.task_template
            yield from ((ref.kind, ref.name) for ref in payload_references(template.container_spec))
            networks = (view.network(config.target) for config in template.networks)
            yield from (("network", network.spec.name) for network in networks if network)


def _describe_object(view: View, key: Key) -> _State:
    member = live(view, key)
    if member is None:
        return {}
    state = {"id": member.id, "stack": member.stack}
    if isinstance(member.spec, ServiceSpec):
        return state | _flatten(fields.of_spec(view, member.spec))
    return state | {f"labels.{name}": value for name, value in member.spec.labels.items()}


def _describe_node(view: View, node_id: str, keys: Collection[Key]) -> _State:
    node = view.node(node_id)
    if node is None:
        return {}
    state = {"id": node_id, "hostname": node.hostname, "state": node.status.state.value}
    if node.description is not None:
        resources = node.description.resources
        state["resources"] = f"{resources.nano_cpus} {resources.memory_bytes}"
        state |= {f"engine.labels.{k}": v for k, v in node.description.engine.labels.items()}
    for name, text in _flatten(fields.of_node(node)).items():
        # The leader labels a node for each replica that is pinned to it.  Such labels count only
        # for the services that the plan depends on.
        service = home_service(name.removeprefix("labels."))
        if not service or ("service", service) in keys:
            state[name] = text
    return state


def _flatten(object_fields: fields.Fields) -> dict[str, str]:
    flat: dict[str, str] = {}
    for (name, item), text in sorted(object_fields.items()):
        flat[name] = f"{flat.get(name, '')}{item}{text}\n"
    return flat
