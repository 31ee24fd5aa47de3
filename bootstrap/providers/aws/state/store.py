"""The cluster's bucket in S3, and its objects as the store and the operator lock use them.

The operator lock is an object that lets only one run change the cluster at a time. The logic that both clouds share is in
bootstrap.providers.object_store and bootstrap.providers.object_lock.

A swap is a write that succeeds only if the object is unchanged; otherwise it raises StaleWrite. The base class
`BucketStores` adds `put`, which calls `_write`. `or_none` returns None if its call finds no such object or bucket.

S3 can deny for a while that a new bucket exists. So `create_bucket` records the bucket in `aws.new_buckets`, as
{name: sleep function}, and `_patiently` retries the calls to such a bucket.
"""

from __future__ import annotations

import copy
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from email.utils import parsedate_to_datetime
from typing import Any

from bootstrap.agent.store import StaleWrite, StoreUnavailable
from bootstrap.clouds import Answer, CloudError, Fault, or_none
from bootstrap.clouds.aws import RERUN_HINT, Aws, AwsError
from bootstrap.clouds.reads import Reads
from bootstrap.errors import BootstrapError
from bootstrap.model.cluster import Cluster
from bootstrap.providers.aws.context import CLUSTER, UID, settings_of, tags_of
from bootstrap.providers.aws.names import aws_bucket
from bootstrap.providers.object_lock import StoredLock, lock_key
from bootstrap.providers.object_store import BucketStores, KeyFilter

BATCH_SIZE = 1000  # objects per delete call
MAX_PARALLEL_DELETES = 8
MAX_CREATE_ATTEMPTS = 60  # until the name of a deleted bucket is available
CREATE_INTERVAL = 5.0
NEW_BUCKET_TIMEOUT = 120.0  # seconds until a new bucket is known everywhere
NEW_BUCKET_INTERVAL = 2.0
ENCRYPTED = {"ServerSideEncryption": "AES256"}  # also in a bucket of the user: our roles have no access to its KMS keys
CONFLICT_CODES = frozenset({"PreconditionFailed", "ConditionalRequestConflict", "412", "409"})


@dataclass(frozen=True)
class S3Bucket(BucketStores):
    """One bucket. `owner` is the account that must own it, or "" for a bucket of the user.

    The check is needed because any AWS account can create a bucket with the name of a deleted one.
    """

    aws: Aws = field(repr=False)
    name: str
    owner: str = ""

    def call(self, operation: str, **params: Any) -> dict[str, Any]:
        """Return the answer of one S3 operation on this bucket. Raises AwsError."""
        return self._patiently(lambda: self.aws.call("s3", operation, Bucket=self.name, **self._owned, **params))

    def list_all(self, operation: str, key: str, **params: Any) -> list[Any]:
        """Return the items under `key` from all pages of the answer. Raises AwsError."""
        params = {"Bucket": self.name, **self._owned, **params}
        return self._patiently(lambda: self.aws.list_all("s3", operation, key, **params))

    def _patiently(self, call: Callable[[], Answer]) -> Answer:
        """Return the result of `call`. If this run has created the bucket, retry NoSuchBucket until the timeout."""
        for _ in range(round(NEW_BUCKET_TIMEOUT / NEW_BUCKET_INTERVAL)):
            try:
                return call()
            except AwsError as error:
                sleep = self.aws.new_buckets.get(self.name)
                if error.reason != "NoSuchBucket" or not sleep:
                    raise
            sleep(NEW_BUCKET_INTERVAL)
            self.aws.reads.forget()
        self.aws.new_buckets.pop(self.name, None)  # another run has deleted it
        return call()

    @property
    def without_lock(self) -> S3Bucket:
        """The same bucket, for changes that a run may make even after it has lost the operator lock."""
        aws = copy.copy(self.aws)
        aws.reads = Reads()  # the lock must see the present state
        aws.before_change = lambda: None
        return replace(self, aws=aws)

    def get(self, key: str) -> tuple[bytes, str] | None:
        """Return the object's content and ETag; None if it does not exist."""
        with _translate_errors(key):
            answer = or_none(lambda: self.read(key))
            return (answer["Body"], answer["ETag"]) if answer else None

    def read(self, key: str) -> dict[str, Any]:
        """Return S3's answer with the object. Raises AwsError.

        For 15 minutes after versioning was enabled, S3 can deny that an object exists. A listed one is read again.
        """

        def find_fault(error: CloudError) -> Fault | None:
            if not isinstance(error, AwsError) or error.reason != "NoSuchKey":
                return None
            if all(item["Key"] != key for item in self.list_all("list_objects_v2", "Contents", Prefix=key)):
                return None
            self.aws.reads.forget()
            return Fault.NOT_READY

        return self.aws.retries.run(f"reading {key}", lambda: self.call("get_object", Key=key), find_fault)

    def _write(self, key: str, body: bytes, match: str | None, *, absent: bool) -> str:
        """Write the object, and return its new ETag.

        With `absent`, it must not exist yet. With `match`, it must have that ETag. Otherwise the write is
        unconditional.
        """
        condition = {}
        if absent:
            condition["IfNoneMatch"] = "*"
        elif match is not None:
            condition["IfMatch"] = match
        with _translate_errors(key):
            return str(self.call("put_object", Key=key, Body=body, **ENCRYPTED, **condition)["ETag"])

    def delete(self, key: str) -> None:
        with _translate_errors(key):
            self.call("delete_object", Key=key)

    def keys(self, prefix: str) -> list[str]:
        """Return the sorted keys with this prefix. A bucket that does not exist has no keys."""
        with _translate_errors(prefix):
            objects = or_none(lambda: self.list_all("list_objects_v2", "Contents", Prefix=prefix))
            return sorted(item["Key"] for item in objects or ())

    def tags(self) -> dict[str, str] | None:
        """Return the bucket's tags; None if it does not exist."""
        try:
            return tags_of(self.call("get_bucket_tagging"))
        except AwsError as error:
            if error.reason == "NoSuchTagSet":
                return {}
            if error.gone:
                return None
            raise

    @property
    def own(self) -> bool:
        """Whether bootstrap manages this bucket for the cluster; False for a bucket that the user provides."""
        return bool(self.owner)

    def mark(self) -> tuple[str, str] | None:
        """Return the name and UID of the cluster in its tags; None if it has none, or does not exist."""
        tags = self.tags() or {}
        return (tags[CLUSTER], tags[UID]) if tags.keys() >= {CLUSTER, UID} else None

    def contains(self, prefix: str) -> bool:
        return bool(self.call("list_objects_v2", Prefix=prefix, MaxKeys=1).get("Contents"))

    def delete_all(self, prefix: str, *, but: tuple[str, ...] = (), only: KeyFilter = bool) -> None:
        """Delete the objects with this prefix and their old versions.

        `but` has prefixes to keep, and `only` accepts the keys to delete; by default all.
        """

        def is_chosen(key: str) -> bool:
            return bool(only(key)) and not key.startswith(but)

        keys = [item["Key"] for item in self.list_all("list_objects_v2", "Contents", Prefix=prefix)]
        self._delete([{"Key": key} for key in keys if is_chosen(key)])
        self.delete_old_versions(prefix, only=is_chosen)

    def delete_old_versions(self, prefix: str, *, only: KeyFilter = bool) -> None:
        """Delete old versions and then delete markers.

        In the reverse order, an old version would become visible in between. Current objects are kept.
        """
        for key in ("Versions", "DeleteMarkers"):
            old = []
            for item in self.list_all("list_object_versions", key, Prefix=prefix):
                is_current = key == "Versions" and item["IsLatest"]
                if only(item["Key"]) and not is_current:
                    old.append({"Key": item["Key"], "VersionId": item["VersionId"]})
            self._delete(old)

    def _delete(self, objects: Sequence[Mapping[str, str]]) -> None:
        """Delete in parallel: the managers' health reports leave tens of thousands of old versions a day."""
        parts = [objects[start : start + BATCH_SIZE] for start in range(0, len(objects), BATCH_SIZE)]
        with ThreadPoolExecutor(MAX_PARALLEL_DELETES) as threads:
            list(threads.map(self._delete_part, parts))

    def _delete_part(self, objects: Sequence[Mapping[str, str]]) -> None:
        for error in self.call("delete_objects", Delete={"Objects": objects, "Quiet": True}).get("Errors") or ():
            if error.get("Code") in {"InternalError", "SlowDown", "ServiceUnavailable"}:
                fix = RERUN_HINT
            else:
                fix = f"allow this in the bucket's policy and its Object Lock, then {RERUN_HINT}"
            what = f"{error.get('Key')} cannot be deleted: {error.get('Message') or error.get('Code')}"
            raise BootstrapError(what, where=self.name, fix=fix, code="aws_refused")

    @property
    def _owned(self) -> Mapping[str, str]:
        return {"ExpectedBucketOwner": self.owner} if self.owner else {}


def cluster_bucket(aws: Aws, cluster: Cluster) -> S3Bucket:
    """Return the cluster's bucket: the user's, or its own. It may not exist yet."""
    name = settings_of(cluster).bucket
    return S3Bucket(aws, name) if name else S3Bucket(aws, bucket_name(aws, cluster), aws.account)


def bucket_name(aws: Aws, cluster: Cluster) -> str:
    """Return the name from the inventory, or one that consists of cluster, region and account."""
    return settings_of(cluster).bucket or aws_bucket(cluster.name, aws.region, aws.account)


def create_bucket(s3: S3Bucket, sleep: Callable[[float], None]) -> None:
    """Create the bucket without any settings, if it does not exist. Raises BootstrapError if the name is taken."""
    region = s3.aws.region
    location = {}
    if region != "us-east-1":
        location["CreateBucketConfiguration"] = {"LocationConstraint": region}
    for _ in range(MAX_CREATE_ATTEMPTS):
        if s3.tags() is not None:
            return
        try:
            s3.aws.call("s3", "create_bucket", Bucket=s3.name, **location)
            s3.aws.new_buckets[s3.name] = sleep
        except AwsError as error:
            if error.reason == "BucketAlreadyExists":
                fix = "set `aws.bucket` to a bucket of yours"
                raise BootstrapError(
                    "another AWS account has a bucket of this name", where=s3.name, fix=fix, code="aws_taken"
                ) from error
            if error.reason not in {"BucketAlreadyOwnedByYou", "OperationAborted"}:  # just created, or just deleted
                raise
            sleep(CREATE_INTERVAL)
    fix = "run the same command again in a few minutes"
    raise BootstrapError(
        "the name of the deleted bucket is not available again yet", where=s3.name, fix=fix, code="aws_late"
    )


def is_busy(error: AwsError) -> bool:
    """Return whether S3 refuses a change because another change of the bucket is in progress."""
    return error.reason == "OperationAborted"


def delete_if_unused(s3: S3Bucket) -> None:
    """Delete the bucket if it is empty and has no tags. Succeeds if it does not exist."""
    try:
        if s3.tags() == {}:
            s3.call("delete_bucket")
            s3.aws.new_buckets.pop(s3.name, None)
    except AwsError as error:
        if error.reason != "BucketNotEmpty" and not error.gone:
            raise


@contextmanager
def _translate_errors(where: str) -> Iterator[None]:
    """Translate AWS's errors into those of the store. Swapping a missing object is a StaleWrite."""
    try:
        yield
    except AwsError as error:
        if error.reason in CONFLICT_CODES or error.reason == "NoSuchKey":
            raise StaleWrite(where) from error
        raise StoreUnavailable(error.what, where=where) from error


@dataclass(frozen=True)
class S3Lock:
    """The object of the operator lock. A `tag` is the ETag of the version that the caller has read or written."""

    s3: S3Bucket = field(repr=False)
    cluster: str

    def read(self) -> StoredLock | None:
        """Return the lock with its age, or None if it is free."""
        answer = or_none(lambda: self.s3.call("get_object", Key=lock_key(self.cluster)))
        if not answer:
            return self._listed()
        return StoredLock(answer["Body"], answer["ETag"], _age(answer, answer))

    def write(self, text: bytes, tag: str | None) -> str:
        """Replace the version `tag`, or for None create the lock.

        Returns the new tag; raises StaleWrite after a conflict.
        """
        try:
            return self.s3.put(lock_key(self.cluster), text, match=tag, absent=tag is None)
        except StoreUnavailable as error:
            answered = getattr(error.__cause__, "code", "") != "aws_unreachable"
            if answered and self.s3.owner and self.s3.tags() is None:  # the previous run has just deleted the bucket
                raise StaleWrite(self.s3.name) from error
            raise

    def delete(self, tag: str) -> bool:
        """Delete the lock, and the cluster's own bucket if that is unused.

        Returns False if the lock has changed.
        """
        try:
            self.s3.call("delete_object", Key=lock_key(self.cluster), IfMatch=tag)
        except AwsError as error:
            if error.reason not in CONFLICT_CODES and not error.gone:
                raise
            if self.read() is not None:  # else an attempt whose answer was lost may have deleted it
                return False
        or_none(lambda: self.s3.delete_old_versions(lock_key(self.cluster)))
        if self.s3.owner:
            delete_if_unused(self.s3)
        return True

    def prepare(self, sleep: Callable[[float], None]) -> None:
        """Create the cluster's own bucket if it is missing, so that the lock can be written."""
        if self.s3.owner:
            create_bucket(self.s3, sleep)

    def _listed(self) -> StoredLock | None:
        """Return the lock if S3 lists the object although reading it returned 404, else None.

        S3 may do that for some minutes after versioning was first enabled in a bucket.
        """
        answer = or_none(lambda: self.s3.call("list_objects_v2", Prefix=lock_key(self.cluster), MaxKeys=1)) or {}
        item = next(iter(answer.get("Contents") or ()), None)
        return StoredLock(None, item["ETag"], _age(item, answer)) if item else None


def lock_file(aws: Aws, cluster: Cluster) -> S3Lock:
    return S3Lock(cluster_bucket(aws, cluster).without_lock, cluster.name)


def _age(item: Mapping[str, Any], answer: Mapping[str, Any]) -> float:
    """Return the seconds since the object was written, by S3's clock in `answer`."""
    date = answer["ResponseMetadata"]["HTTPHeaders"].get("date")
    return (parsedate_to_datetime(date) - item["LastModified"]).total_seconds() if date else 0.0
