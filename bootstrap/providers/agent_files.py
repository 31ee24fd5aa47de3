"""Store the files that a cloud's new machines download: the agent, and the attachment of their boot script."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import ClassVar, Protocol

from bootstrap.agent.store.objects import CloudStores
from bootstrap.errors import BootstrapError
from bootstrap.model.resource import FieldChange, Resource
from bootstrap.providers.control import translate_store_errors
from bootstrap.providers.fleet import template_name
from bootstrap.userdata.agent_zip import agent_zipapp
from bootstrap.userdata.attachment import detach, find_attachment, find_suffix
from bootstrap.userdata.settings import compare_scripts

# Finds the agent's SHA-256 in a boot script, whose shell function `carried_hash` prints it.
_DIGEST = re.compile(r"^carried_hash\(\) \{\s+echo '?([0-9a-f]{64})", re.MULTILINE)


class Template(Protocol):
    """An existing template of either cloud."""

    @property
    def key(self) -> str: ...
    @property
    def pool(self) -> str: ...
    @property
    def script(self) -> str: ...


@dataclass(frozen=True)
class AgentFile(Resource):
    """A plan's resource for the files that a pool's new machines download. It is only listed while one is missing."""

    kind: ClassVar[str] = "agent-file"

    pool: str
    # Whether this version and this inventory have the missing files. If not, restoring them changes the template.
    is_present: bool = field(compare=False, repr=False, kw_only=True)
    restore: Callable[[], None] = field(compare=False, repr=False, kw_only=True)

    def create(self) -> None:
        self.restore()

    def delete(self) -> None:
        """Fail: no plan deletes it, because it is deleted with the cluster's folder."""
        raise AssertionError(self.name)


@dataclass(frozen=True)
class BootFiles:
    """These files in one cluster's bucket. `key_of(cluster name, hash, suffix)` returns the key of one.

    The script names each file by its hash. If one is missing, a new machine cannot join.
    """

    bucket: CloudStores
    cluster: str
    key_of: Callable[[str, str, str], str]

    def upload(self, script: str) -> None:
        """Upload the files of a script that this program has rendered, if they are missing.

        Older files are kept, since machines of an older template fetch theirs. A newer agent is therefore no change in
        a plan.
        """
        with translate_store_errors(self.cluster, "the agent"):
            for key, content in self._list_contents(script).items():
                if not self.bucket.keys(key):
                    self.bucket.put(key, content, absent=True)

    def compare(self, user_data: str, script: str) -> tuple[FieldChange, ...]:
        """Return the settings that differ between a template's user-data and a rendered script.

        Hooks and keys are left out if those of the template cannot be read.
        """
        digest = find_attachment(user_data)
        if not digest:
            return compare_scripts(user_data, script)
        stored = None
        with suppress(BootstrapError), translate_store_errors(self.cluster, "the hooks"):
            stored = self.bucket.get(self.key_of(self.cluster, digest, find_suffix(user_data)))
        if stored is None:
            return compare_scripts(user_data, detach(script).user_data)
        return compare_scripts(stored[0].decode(errors="replace") + user_data, script)

    def find_missing(
        self,
        templates: Iterable[Template],
        scripts: Mapping[str, str],
        update_template: Callable[[str], None],
        bucket_name: str,
    ) -> list[AgentFile]:
        """Return a resource for each template that lacks a file. `scripts` are the wanted ones, by pool.

        Only their files can be uploaded. If a template needs others, `update_template(pool)` is called instead.
        """

        def restore(template: Template) -> None:
            self.upload(scripts[template.pool])
            if self._list_missing(template.script):
                update_template(template.pool)

        return [
            AgentFile(
                name=template_name(self.cluster, template.pool),
                pool=template.pool,
                is_present=missing <= self._list_contents(scripts[template.pool]).keys(),
                restore=partial(restore, template),
                depends=(template.key, f"bucket/{bucket_name}"),
            )
            for template in templates
            if template.pool in scripts and (missing := self._list_missing(template.script))
        ]

    def _list_contents(self, script: str) -> dict[str, bytes]:
        """Return the content of each file that a rendered script downloads, by key."""
        user_data, attachment = detach(script)
        files = {"pyz": agent_zipapp(), find_suffix(user_data): attachment.encode()}
        return {
            self.key_of(self.cluster, hashlib.sha256(content).hexdigest(), suffix): content
            for suffix, content in files.items()
            if content
        }

    def _list_missing(self, user_data: str) -> set[str]:
        """Return the keys of the files that a template's user-data downloads, and that the bucket lacks."""
        agent = _DIGEST.search(user_data)
        if agent is None:
            return set()
        digests = {"pyz": agent[1], find_suffix(user_data): find_attachment(user_data)}
        keys = {self.key_of(self.cluster, digest, suffix) for suffix, digest in digests.items() if digest}
        with translate_store_errors(self.cluster, "the agent"):
            for folder in sorted({key.rpartition("/")[0] for key in keys}):
                keys.difference_update(self.bucket.keys(f"{folder}/"))
        return keys
