"""The keys of a compose file, each with its rule. Start with `DOCUMENT`, at the end.

Values that a later file can replace are checked in checks.py.
"""

from __future__ import annotations

from bootstrap.inventory.compose import scalars
from bootstrap.inventory.compose.mounts import MOUNTS
from bootstrap.inventory.compose.nodes import Node
from bootstrap.inventory.compose.ports import PORTS
from bootstrap.inventory.compose.rules import (
    Rule,
    anything,
    block,
    dropped,
    either,
    ignored,
    list_of,
    map_of,
    named,
    needless,
    optional,
    refused,
    report_ignored,
    report_needless,
    set_of,
    since,
    then,
    translated,
)
from bootstrap.inventory.compose.scalars import boolean, choice, duration, integer, number, size, text, word

PER_NODE = "x-per-node"  # on a volume: its services work with another copy on each node
_COUNT = integer(0)
_TEXTS = set_of(text)
_TEXT_OR_LIST = either(text, a_list=_TEXTS)
_COMMAND = optional(either(scalars.command, a_list=list_of(text)))
_OPTIONS = map_of(scalars.option)


def _keys(names: str, rule: Rule) -> dict[str, Rule]:
    """Return the same rule for each of these keys, which are separated by spaces."""
    return dict.fromkeys(names.split(), rule)


def _or_empty(rule: Rule) -> Rule:
    """Return the rule for the settings of a name, such as a volume's, that needs none."""
    return lambda node: node if node.value is None else rule(node)


def _keep_last(node: Node) -> Node:
    """Remove repetitions from a list of `NAME=value`, in which the last value of a name applies."""
    distinct = {item.text or item: item for item in reversed(node.items)}  # an invalid item has no text
    return node.changed(list(reversed(distinct.values())))


_SETTINGS = either(map_of(scalars.setting), a_list=then(list_of(text), _keep_last))


def _list_hosts(node: Node) -> Node:
    """Return `extra_hosts` as a list of `NAME:ADDRESS`. Docker 20.10 knows neither `=` nor brackets."""
    hosts: list[tuple[list[str], Node]] = []  # the name and the address of each, with its node
    for item in node.items:
        separator = "=" if "=" in item.text else ":"
        hosts.append((item.text.split(separator, maxsplit=1), item))
    for name in sorted(node.entries, key=lambda name: f"{name}:"):
        addresses = node.entries[name].items or [node.entries[name]]
        hosts += [([name, address.text], address) for address in addresses if address.value is not None]
    lines = {}
    for parts, item in hosts:
        line = ":".join(part.strip("[]") for part in parts)
        lines[line] = item if item.invalid else item.changed(line)
    return node.changed(list(lines.values()))


def _check_order(node: Node) -> None:
    """Report a dependency that asks for more than the order of starts."""
    condition = node.text_at("condition")
    if condition == "service_completed_successfully":
        hint = "add `compose: true` to the stack, so that `up` runs the other service first"
        report_ignored(node.entries["condition"], hint)
    elif condition not in {"", "service_started"}:  # swarm restarts a service that fails without the other one
        report_needless(node.entries["condition"], "remove it, and let the service retry until the other one answers")


def _with_compose(rule: Rule, otherwise: Rule) -> Rule:
    """Return a rule that is `rule` if the stack has `compose: true`, and else `otherwise`."""
    return lambda node: (rule if node.file.stack_state.compose else otherwise)(node)


def _size_or_word(node: Node) -> Node:
    """Check a size only if it is translated. Docker's client does not check one that it ignores."""
    return size(node) if node.file.stack_state.compose else word(node)


def _clear_entrypoint(node: Node) -> Node:
    """Return an empty entrypoint as a list with one empty word.

    Swarm takes an empty list for no setting, but the engine drops an entrypoint that is one empty word.
    """
    return node.changed([node.changed("")]) if node.value in ([], "") else node


def _unless_true(rule: Rule) -> Rule:
    """Return the rule for a boolean that is left out if it is false, and follows `rule` if it is true."""
    return then(boolean, lambda node: rule(node) if node.text == "true" else None)


def _rename_condition(node: Node) -> Node:
    """Return swarm's word for a restart condition. `docker compose` also accepts the words of `restart`."""
    known = {"always": "any", "unless-stopped": "any", "no": "none"}
    return node.changed(known[node.text]) if node.text in known else node


_UPDATE = block(
    {
        "parallelism": _COUNT,
        "delay": duration,
        "failure_action": text,
        "monitor": duration,
        "max_failure_ratio": number,
        "order": choice("start-first", "stop-first"),
    }
)
_AMOUNTS: dict[str, Rule] = {"cpus": word, "memory": size}
_GENERIC = block({"discrete_resource_spec": block({"kind": text, "value": number})})
_GPUS = refused("reserve them with `deploy.resources.reservations.generic_resources`")
_DEPLOY = block(
    {
        **_keys("mode endpoint_mode", text),
        **_keys("update_config rollback_config", _UPDATE),
        "replicas": _COUNT,
        "labels": _SETTINGS,
        "resources": block(
            {
                "limits": block({**_AMOUNTS, "pids": since(9, integer())}),
                "reservations": block({**_AMOUNTS, "generic_resources": list_of(_GENERIC), "devices": _GPUS}),
            }
        ),
        "restart_policy": block(
            {"condition": then(text, _rename_condition), "max_attempts": _COUNT, **_keys("delay window", duration)}
        ),
        "placement": block(
            {
                "constraints": list_of(scalars.constraint),
                "preferences": list_of(block({"spread": text})),
                "max_replicas_per_node": _COUNT,
            }
        ),
    }
)
_HEALTHCHECK = block(
    {
        **_keys("interval timeout start_period", duration),
        "start_interval": since(12, duration),
        "disable": boolean,
        "retries": integer(0, cut=True),
        "test": either(text, a_list=list_of(text)),
    }
)
_ATTACHMENT = block(
    {
        "aliases": _TEXTS,
        "driver_opts": since(13, _OPTIONS),
        **_keys("ipv4_address ipv6_address", ignored(text, "remove it, and reach the service by its name")),
        **_keys("interface_name link_local_ips mac_address priority gw_priority", ignored()),
    }
)
_REFERENCE = block({**_keys("source target uid gid", text), "mode": scalars.file_mode}, strict=False)
_ENV_FILE = either(word, a_map=block({"path": word, "required": boolean, "format": word}, strict=False))
_ULIMIT = either(integer(), a_map=block(_keys("soft hard", integer()), required=("soft", "hard")))
_CONDITION = choice("service_started", "service_healthy", "service_completed_successfully")
_DEPENDENCY = block({"condition": _CONDITION, "required": boolean, "restart": anything})
_STEP = block(
    {
        **_keys("user working_dir", word),
        "image": then(text, scalars.image),
        "command": _COMMAND,
        "environment": _SETTINGS,
        "privileged": _unless_true(ignored(hint="name the capabilities that the service needs in `cap_add`")),
        "per_replica": _unless_true(refused("run the command in the image's entrypoint")),
    }
)
_AS_TMPFS = "write `{type: tmpfs, target: PATH}` under `volumes`"
_AS_ALIASES = "use a common network, and `aliases` for other names"
_AS_LIMITS = "use `deploy.resources`"

_NETWORK_MODES = {
    "host": "publish its `ports`, and let it reach other services by their names; or use an external network named `host`",
    "none": "put it alone into a network with `internal: true`",
}


def _ignore_network_mode(node: Node) -> Node | None:
    return ignored(text, _NETWORK_MODES.get(node.text, "remove it, and reach other services by their names"))(node)


def _ignore_links(node: Node) -> Node | None:
    """Leave out `links`. Only an alias is lost, since the name of a service works without a link."""
    has_alias = any(len(set(item.text.split(":"))) > 1 for item in node.items)
    return (ignored if has_alias else needless)(_TEXTS, _AS_ALIASES)(node)


# What Docker's client accepts for a service, but does not pass on.
_IGNORED: dict[str, Rule] = {
    "build": needless(either(text, a_map=anything), "add `compose: true` to the stack, or push the image before `up`"),
    "container_name": _with_compose(text, needless(text, "remove it, and reach the service by its name")),
    "devices": ignored(list_of(either(text, a_map=anything)), "run this container outside the swarm if it needs them"),
    "expose": dropped(list_of(word)),
    "network_mode": _ignore_network_mode,
    "privileged": ignored(boolean, "name the capabilities that the service needs in `cap_add`"),
    "shm_size": translated(_size_or_word, f"{_AS_TMPFS}, with the path /dev/shm"),
    "tmpfs": translated(_TEXT_OR_LIST, _AS_TMPFS),
    "pid": ignored(optional(text)),
    "security_opt": ignored(
        _TEXTS,
        "remove it; for all containers of a node, set `no-new-privileges` or `seccomp-profile` under `docker.daemon`",
    ),
    "links": _with_compose(_TEXTS, _ignore_links),
    "external_links": ignored(_TEXTS, _AS_ALIASES),
    **_keys("cgroupns_mode cgroup_parent domainname ipc mac_address userns_mode", ignored(text)),
}
# What only `docker compose` knows.
_FOREIGN: dict[str, Rule] = {
    **_keys("annotations attach develop platform pull_policy pull_refresh_after", dropped()),
    **_keys("cgroup device_cgroup_rules dns_opt oom_kill_disable storage_opt uts", ignored()),
    **_keys("blkio_config cpu_count cpu_percent cpu_period cpu_quota cpu_rt_period", ignored(hint=_AS_LIMITS)),
    **_keys("cpu_rt_runtime cpu_shares cpuset mem_swappiness memswap_limit", ignored(hint=_AS_LIMITS)),
    "pre_start": _with_compose(list_of(_STEP), refused("add `compose: true` to the stack")),
    **_keys("post_start pre_stop", refused("run the commands in the image's entrypoint")),
    **_keys("volumes_from volume_driver", refused("declare the volumes at the top level, and mount each of them")),
    **_keys("models provider", refused("remove it")),
    "gpus": _GPUS,
    "group_add": ignored(hint="set the group with `user: USER:GROUP`"),
    "label_file": refused("write the labels under `labels`"),
    "runtime": refused("set `default-runtime` under `docker.daemon` in the inventory"),
    "use_api_socket": refused("mount /var/run/docker.sock"),
}
# Keys of `docker compose` that have another place in a stack, with their rules.
_MOVED: dict[str, tuple[tuple[str, ...], Rule]] = {
    "scale": (("deploy", "replicas"), _COUNT),
    "cpus": (("deploy", "resources", "limits", "cpus"), word),
    "mem_limit": (("deploy", "resources", "limits", "memory"), size),
    "mem_reservation": (("deploy", "resources", "reservations", "memory"), size),
    "pids_limit": (("deploy", "resources", "limits", "pids"), since(9, integer())),
}


def _move_keys(service: Node) -> Node:
    """Return the service with the keys of `_MOVED` at their place below `deploy`."""
    for key, (path, _) in _MOVED.items():
        node = service.get(key)
        other = service.get(*path)
        if node and other and node.text and other.text and scalars.amount(node.text) != scalars.amount(other.text):
            node.refuse("E069", f"`{'.'.join(path)}` has another value", "remove one of the two", other=other)
        if node:
            service = service.without(key).with_entry(path, other or node)
    return service


_SERVICE = block(
    {
        **_IGNORED,
        **_FOREIGN,
        **{key: rule for key, (_, rule) in _MOVED.items()},
        **_keys("hostname image isolation restart stop_signal user working_dir", text),
        **_keys("init read_only stdin_open tty", boolean),
        **_keys("cap_add cap_drop", _TEXTS),
        "command": _COMMAND,
        "entrypoint": _with_compose(then(_COMMAND, _clear_entrypoint), _COMMAND),
        **_keys("configs secrets", set_of(either(text, a_map=_REFERENCE))),
        **_keys("dns dns_search", _TEXT_OR_LIST),
        **_keys("environment labels sysctls", _SETTINGS),
        "credential_spec": block(_keys("config file registry", text)),
        "depends_on": _with_compose(
            either(_TEXTS, a_map=map_of(_DEPENDENCY)),
            dropped(either(_TEXTS, a_map=map_of(then(map_of(anything), _check_order)))),
        ),
        "deploy": optional(_DEPLOY),
        "env_file": either(_ENV_FILE, a_list=list_of(_ENV_FILE)),
        "extra_hosts": then(either(map_of(either(scalars.setting, a_list=_TEXTS)), a_list=_TEXTS), _list_hosts),
        "healthcheck": _HEALTHCHECK,
        "logging": block({"driver": text, "options": map_of(scalars.setting)}),
        "networks": either(_TEXTS, a_map=named(_or_empty(_ATTACHMENT))),
        "oom_score_adj": since(13, integer()),
        "ports": PORTS,
        "profiles": dropped(_TEXTS),
        "stop_grace_period": duration,
        "ulimits": map_of(_ULIMIT),
        "volumes": MOUNTS,
    }
)


def _move_external_name(node: Node) -> Node:
    """Replace `external: {name: NAME}` with `external: true` and `name: NAME`."""
    external = node.get("external")
    name = node.get("external", "name")
    other = node.get("name")
    if external is None or not isinstance(external.value, dict):
        return node
    if "file" in node.entries:
        report_ignored(external, "remove it, or `file`")
        return node.without("external")
    node = node.with_entry(("external",), external.changed("true", plain=True))
    if name is None or not name.text:
        return node
    if other and other.text and other.text != name.text:
        name.refuse("E069", "`name` has another value", "remove one of the two", other=other)
    name.report("W067", "`external.name` is deprecated", "write `external: true`, and `name` beside it", at_key=True)
    return node.with_entry(("name",), name)


def _replace_bridge(network: Node) -> Node:
    """Return the network with the driver `overlay` in place of `bridge`.

    Swarm refuses services on a bridge. An overlay network connects them in the same way, across all nodes.
    """
    driver = network.get("driver")
    if driver is None or driver.text != "bridge" or network.text_at("external") == "true":
        return network
    return network.with_entry(("driver",), driver.changed("overlay"))


def _check_external_volume(volume: Node) -> Node:
    if volume.text_at("external") != "true":
        return volume
    for key in ("driver", "driver_opts", "labels"):
        if (node := volume.get(key)) and node.value:
            node.refuse("E069", f"an external volume cannot have `{key}`", "remove it, or `external`")
    return volume


def _declaration(rules: dict[str, Rule]) -> Rule:
    """Return the rule for a network, volume, config or secret that has these keys besides the common ones."""
    external = optional(either(boolean, a_map=block({"name": text}, strict=False)))
    common = {"name": optional(word), "labels": optional(_SETTINGS), "external": external}
    return then(block({**common, **rules}), _move_external_name)


_DRIVER: dict[str, Rule] = {"driver": text, "driver_opts": _OPTIONS}
_SUBNET = block({"subnet": text, **_keys("gateway ip_range aux_addresses", ignored())})
_NETWORK = _declaration(
    {
        **_DRIVER,
        **_keys("attachable internal", boolean),
        "enable_ipv4": dropped(),
        "enable_ipv6": ignored(),
        "ipam": block({"driver": text, "config": list_of(_SUBNET), "options": ignored()}),
    }
)
_VOLUME = _declaration({**_DRIVER, PER_NODE: boolean})
_CONTENT = _keys("file environment template_driver", optional(word))

DOCUMENT = block(
    {
        **_keys("version name", dropped(optional(word))),
        "include": refused("list the files under the stack's `files`, or add `compose: true` to the stack"),
        "models": refused("remove it"),
        "services": named(then(_SERVICE, _move_keys)),
        "networks": map_of(_or_empty(then(_NETWORK, _replace_bridge))),
        "volumes": named(_or_empty(then(_VOLUME, _check_external_volume))),
        "secrets": named(_declaration({**_CONTENT, **_DRIVER})),
        "configs": named(_declaration({**_CONTENT, "content": word})),
    }
)
