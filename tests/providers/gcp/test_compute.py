"""The table of calls agrees with the installed google-cloud-compute."""

from __future__ import annotations

from inspect import signature
from typing import get_args

import pytest

pytestmark = pytest.mark.process


def test_each_call_has_the_client_and_the_fields_of_the_sdk() -> None:
    from bootstrap.clouds.gcp.compute import CALLS, CLIENTS

    for key, call in CALLS.items():
        collection, method = key.split(":")
        client_class, name_field = CLIENTS[collection]
        parameters = signature(call.method).parameters
        fields = get_args(parameters["request"].annotation)[0].meta.fields
        bodies = {name: get_args(parameters[name].annotation)[0] for name in fields if name.endswith("_resource")}

        assert call.method is getattr(client_class, f"{method}_unary"), key
        assert bodies == ({call.body_field: call.body_type} if call.body_field else {}), key
        assert call.has_id == ("request_id" in fields), key
        assert method == "insert" or {name_field, "resource"} & set(fields), key
