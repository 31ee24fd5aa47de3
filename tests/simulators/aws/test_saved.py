import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
# In a whole run, Python frees the copies while it shuts down. Here, the last handler of `atexit` does.
SCRIPT = """\
import atexit, gc, boto3
from tests.fakes.clock import FakeClock
from tests.simulators.aws.cloud import Cloud
from tests.simulators.aws.overlay import install
from tests.simulators.aws.saved import SAVED, once

atexit.register(gc.collect)
atexit.register(SAVED.clear)

def create():
    s3.create_bucket(Bucket="saved")
    s3.put_object(Bucket="saved", Key="key", Body=b"text")

for _ in range(2):
    clock = FakeClock()
    with install(Cloud(now=clock.now, sleep=clock.sleep)):
        s3 = boto3.client("s3", region_name="us-east-1")
        once("bucket", create)
        print(s3.get_object(Bucket="saved", Key="key")["Body"].read().decode())
"""


@pytest.mark.process
def test_saved_objects_are_restored_and_moto_prints_nothing_at_exit():
    command = [sys.executable, "-W", "error::ResourceWarning", "-c", SCRIPT]

    run = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)

    assert (run.stdout, run.stderr) == ("text\ntext\n", "")
