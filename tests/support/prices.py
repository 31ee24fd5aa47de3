"""Generate the tables of the machine types' prices in bootstrap/inventory/prices, from two projects under Apache 2.0.

    python -m tests.support.prices aws pkg/providers/pricing/zz_generated.pricing_aws.go
    python -m tests.support.prices gcp pricing.yml

The files are those of the repositories in SOURCES. Both projects generate them from the clouds' price APIs.
"""

from __future__ import annotations

import json
import re
import sys
from datetime import UTC, datetime
from pathlib import Path

from ruamel.yaml import YAML

from bootstrap.inventory.prices import aws, gcp

LISTS = {"aws": aws.LIST_PRICES, "gcp": gcp.LIST_PRICES}
SOURCES = {
    "aws": {
        "url": "https://github.com/aws/karpenter-provider-aws",
        "copyright": "Karpenter. Copyright Amazon.com, Inc. or its affiliates. All Rights Reserved.",
    },
    "gcp": {
        "url": "https://github.com/Cyclenerd/google-cloud-pricing-cost-calculator",
        "copyright": "Copyright 2022-2025 Nils Knieling. All Rights Reserved.",
    },
}


def read_karpenter(text: str, region: str) -> tuple[str, dict[str, float]]:
    """Return the date, and the price per hour by machine type."""
    (date,) = re.findall(rf"generated at (\d{{4}}-\d\d-\d\d)\S* for {region}$", text, re.MULTILINE)
    return date, {name: float(price) for name, price in re.findall(r'"([\w-]+\.[\w-]+)": +([\d.]+),', text)}


def read_calculator(text: str, region: str) -> tuple[str, dict[str, float]]:
    """Return the date, and the price per hour by machine type."""
    document = YAML(typ="safe").load(text)
    date = datetime.fromtimestamp(document["about"]["timestamp"], UTC).date().isoformat()
    machines = document["compute"]["instance"]
    return date, {name: machine["cost"].get(region, {}).get("hour", 0) for name, machine in machines.items()}


def build_table(provider: str, text: str) -> str:
    """Return the table as JSON. A type that the source lists without a price is left out."""
    region = LISTS[provider].region
    date, prices = (read_karpenter if provider == "aws" else read_calculator)(text, region)
    table = {
        "generator": "tests/support/prices.py",
        "source": {**SOURCES[provider], "license": "Apache-2.0", "changes": f"only the prices on demand in {region}"},
        "date": date,
        "machines": {name: round(price, 6) for name, price in sorted(prices.items()) if price > 0},
    }
    return json.dumps(table, indent=0) + "\n"


if __name__ == "__main__":
    _, cloud, source = sys.argv
    LISTS[cloud].table.write_text(build_table(cloud, Path(source).read_text(encoding="utf-8")), encoding="utf-8")
