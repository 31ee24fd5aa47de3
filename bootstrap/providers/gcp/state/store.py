"""The cluster's bucket in Cloud Storage, and its objects as the store and the operator lock use them.

The operator lock is an object that lets only one run change the cluster at a time. The logic that both clouds share is in
bootstrap.providers.object_store and bootstrap.providers.object_lock. What those modules call a `tag` is the object's
generation here. `or_none` returns None if its call fails because the resource does not exist.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import Any
from urllib.parse import quote

from bootstrap.agent.store import StaleWrite, StoreUnavailable
from bootstrap.clouds import or_none
from bootstrap.clouds.gcp.api import Gcp, Reply
from bootstrap.clouds.gcp.errors import GcpError
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.providers.gcp.context import CLUSTER, UID, bucket_name, name_taken, settings_of
from bootstrap.providers.object_lock import StoredLock, lock_key
from bootstrap.providers.object_store import BucketStores, KeyFilter

SETTINGS: dict[str, Any] = {
    "iamConfiguration": {
        "uniformBucketLevelAccess": {"enabled": True},  # conditions on object names need it
        "publicAccessPrevention": "enforced",
    },
    "softDeletePolicy": {"retentionDurationSeconds": "0"},  # each health report would be kept and billed for a week
}


@dataclass(frozen=True)
class GcsBucket(BucketStores):
    """A bucket: the cluster's `own`, or the user's, in which only the cluster's folder is used."""

    gcp: Gcp = field(repr=False)
    name: str
    cluster: str
    own: bool = True

    @property
    def without_lock(self) -> GcsBucket:
        """The same bucket, for changes that a run may make even after it has lost the operator lock."""
        return replace(self, gcp=self.gcp.without_lock)

    def read(self, key: str) -> Reply | None:
        """Return an object with its headers; None if it does not exist. Raises GcpError."""
        return or_none(lambda: self.call("GET", f"/o/{quote(key, safe='')}", alt="media"))

    def describe_object(self, key: str) -> Reply | None:
        """Return an object's metadata, which has the time of its last change; None if it does not exist."""
        return or_none(lambda: self.call("GET", f"/o/{quote(key, safe='')}"))

    def call(self, method: str, path: str = "", body: Any = None, **query: Any) -> Reply:
        """Send one call to this bucket. Raises GcpError."""
        return self.gcp.rest("storage", method, f"storage/v1/b/{self.name}{path}", body, query=query)

    def describe(self) -> dict[str, Any] | None:
        """Return the bucket's settings; None if it does not exist."""
        return or_none(lambda: self.call("GET", projection="noAcl").data)

    def get(self, key: str) -> tuple[bytes, str] | None:
        """Return the object's content and generation; None if it does not exist."""
        with _translate_errors(key):
            reply = self.read(key)
            return (reply.body, reply.headers["x-goog-generation"]) if reply is not None else None

    def _write(self, key: str, body: bytes, match: str | None, *, absent: bool) -> str:
        """Write the object, and return its new generation. Raises StaleWrite if a condition is not met.

        With `absent`, the object must not exist yet. With `match`, it must have that generation.
        """
        path = f"upload/storage/v1/b/{self.name}/o"
        query: dict[str, Any] = {"uploadType": "media", "name": key}
        if absent:
            query["ifGenerationMatch"] = 0
        elif match is not None:
            query["ifGenerationMatch"] = match
        with _translate_errors(key):
            return str(self.gcp.rest("storage", "POST", path, body, query=query).data["generation"])

    def delete(self, key: str) -> None:
        with _translate_errors(key):
            or_none(lambda: self.call("DELETE", f"/o/{quote(key, safe='')}"))

    def delete_version(self, key: str, tag: str) -> None:
        """Delete an object if its generation is `tag`. Raises GcpError, with status 412 if it has another one."""
        self.call("DELETE", f"/o/{quote(key, safe='')}", ifGenerationMatch=tag)

    def keys(self, prefix: str) -> list[str]:
        """Return the sorted keys with this prefix. A bucket that does not exist has no keys."""
        path = f"storage/v1/b/{self.name}/o"
        query = {"prefix": prefix, "fields": "items(name),nextPageToken"}
        with _translate_errors(prefix):
            objects = or_none(lambda: self.gcp.rest_list("storage", path, "items", **query))
            return sorted(str(item["name"]) for item in objects or ())

    def contains(self, prefix: str) -> bool:
        """Return whether any object has this prefix."""
        return bool(self.call("GET", "/o", prefix=prefix, maxResults=1).data.get("items"))

    def mark(self) -> tuple[str, str] | None:
        """Return (cluster name, cluster UID) from the bucket's labels; None if it lacks them, or does not exist."""
        labels = labels_of(self.describe())
        return (labels[CLUSTER], labels[UID]) if CLUSTER in labels and UID in labels else None

    def delete_all(self, prefix: str, *, but: tuple[str, ...] = (), only: KeyFilter = bool) -> None:
        """Delete the objects with this prefix.

        `but` has prefixes to keep, and `only` accepts the keys to delete; by default all.
        """
        for key in self.keys(prefix):
            if only(key) and not key.startswith(but):
                self.delete(key)


@contextmanager
def _translate_errors(where: str) -> Iterator[None]:
    """Turn Google's errors into StaleWrite for a failed precondition, and otherwise into StoreUnavailable.

    A conditional write to an object that is missing is a StaleWrite too.
    """
    try:
        yield
    except GcpError as error:
        if error.status == 412:
            raise StaleWrite(where) from error
        raise StoreUnavailable(error.what, where=where) from error


def labels_of(bucket: Mapping[str, Any] | None) -> dict[str, str]:
    return dict((bucket or {}).get("labels") or {})


def bucket_of(cluster: Cluster, gcp: Gcp) -> GcsBucket:
    """Return the cluster's bucket: the user's, or its own. It may not exist yet."""
    return GcsBucket(gcp, bucket_name(cluster), cluster.name, own=not settings_of(cluster).bucket)


def describe_user_bucket(bucket: GcsBucket) -> dict[str, Any]:
    """Return the settings of the user's bucket. Raises BootstrapError if it does not exist."""
    if settings := bucket.describe():
        return settings
    fix = "create the bucket, or remove `gcp.bucket`: then `up` creates one"
    raise BootstrapError(f"there is no bucket {bucket.name}", where="gcp.bucket", fix=fix, code="no_bucket")


def create_bucket(bucket: GcsBucket) -> None:
    """Create the bucket, if it does not exist. Raises BootstrapError if another project has a bucket of this name."""
    with suppress(GcpError):  # if it cannot be read, the attempt to create it shows whose it is
        if bucket.describe() is not None:  # checked first, because a scheduled job's role cannot create buckets
            return
    body = {"name": bucket.name, "location": bucket.gcp.region, **SETTINGS}
    try:
        bucket.gcp.rest("storage", "POST", "storage/v1/b", body, query={"project": bucket.gcp.project})
    except GcpError as error:
        if not error.exists:
            raise
        try:
            bucket.describe()
        except GcpError as refused:
            if refused.status == 403:
                raise name_taken("bucket", bucket.name) from refused
            raise


def delete_if_unused(bucket: GcsBucket) -> None:
    """Delete the bucket if it is empty and has no labels of a cluster. Succeeds if it does not exist."""
    settings = bucket.describe()
    if settings is None or CLUSTER in labels_of(settings):
        return
    try:
        bucket.call("DELETE")
    except GcpError as error:
        if error.status != 409 and not error.gone:  # 409: it is not empty
            raise


@dataclass(frozen=True)
class GcsLock:
    """The object of the operator lock. A `tag` is the generation that the caller has read or written."""

    bucket: GcsBucket = field(repr=False)

    @property
    def cluster(self) -> str:
        return self.bucket.cluster

    def read(self) -> StoredLock | None:
        """Return the lock's content, generation and age in seconds, or None if the lock is free.

        The content is None if the object changed between the call for its metadata and the call for its content.
        """
        reply = self.bucket.describe_object(lock_key(self.cluster))
        if reply is None:
            return None
        written = datetime.fromisoformat(reply.data["updated"])
        now = parsedate_to_datetime(reply.headers["date"])
        content = self.bucket.read(lock_key(self.cluster))
        tag = reply.data["generation"]
        is_same = content is not None and content.headers["x-goog-generation"] == tag
        return StoredLock(content.body if content and is_same else None, tag, (now - written).total_seconds())

    def write(self, text: bytes, tag: str | None) -> str:
        """Replace the generation `tag`, or for None create the lock.

        Returns the new tag; raises StaleWrite after a conflict.
        """
        try:
            return self.bucket.put(lock_key(self.cluster), text, match=tag, absent=tag is None)
        except StoreUnavailable as error:
            is_missing = getattr(error.__cause__, "status", 0) == 404
            if is_missing and self.bucket.own:  # the previous run has just deleted the bucket
                raise StaleWrite(self.bucket.name) from error
            raise

    def delete(self, tag: str) -> bool:
        """Delete the lock, and the cluster's own bucket if that is unused.

        Returns False if the lock has changed.
        """
        try:
            self.bucket.delete_version(lock_key(self.cluster), tag)
        except GcpError as error:
            if error.status == 412:
                return False
            if not error.gone:  # else an attempt whose answer was lost may have deleted it
                raise
        if self.bucket.own:
            delete_if_unused(self.bucket)
        return True

    def prepare(self, sleep: Callable[[float], None]) -> None:
        """Create the cluster's own bucket if it is missing. Raises BootstrapError if the user's bucket is missing."""
        del sleep
        if self.bucket.own:
            create_bucket(self.bucket)
        else:
            describe_user_bucket(self.bucket)


def lock_file(gcp: Gcp, cluster: Cluster) -> GcsLock:
    """Return the cluster's operator lock. Its own calls do not require that the lock is held."""
    return GcsLock(bucket_of(cluster, gcp).without_lock)
