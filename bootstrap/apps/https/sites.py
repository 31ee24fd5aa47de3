"""Merge the HTTPS sites for `up --stack`, which must change only what belongs to one stack.

A stack owns a site, and decides its settings, if it serves the site's shortest path. If `shop` serves example.com and
`api` serves example.com/api, then `--stack api` can change the route /api, but not the certificate.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace

from bootstrap.errors import BootstrapError
from bootstrap.inventory.https.caddyfile import normalize_config
from bootstrap.inventory.https.snippets import copy_snippets, find_snippets
from bootstrap.model.https import Backend, Https, Site

IsOwn = Callable[[str], bool]  # whether a service belongs to the stack


def shared_error(what: str, where: str) -> BootstrapError:
    """Return the refusal of a change that is not only about the chosen stack."""
    fix = "undo that change, or run `bootstrap up FILE` without --stack, with an inventory that has all stacks"
    return BootstrapError(what, where=where, fix=fix, code="beyond_stack")


def merge_sites(deployed: Https, wanted: Https, is_own: IsOwn) -> Https:
    """Return the merged sites, or `deployed` itself if nothing changes.

    Raises BootstrapError if the inventory gives the stack a site or a path that another stack serves now.
    """
    old = {site.name: site for site in deployed.sites}
    new = {site.name: site for site in wanted.sites}
    owned = list_owned(deployed, is_own)  # the stack's sites now
    claimed = list_owned(wanted, is_own)  # the stack's sites in the inventory
    if taken := sorted((claimed & old.keys()) - owned):
        raise shared_error("it is deployed, but not for this stack", f"site {taken[0]}")
    sites = {}
    for name in {**new, **old}:
        settings_from = new[name] if name in claimed or name not in old else old[name]
        routes = _merge_routes(old.get(name), new.get(name), is_own)
        if routes and name not in old and name not in claimed:
            raise shared_error("this stack serves a path of it, but the site is not deployed", f"site {name}")
        # A deployed site is only removed if the stack owns it, the inventory lacks it, and it has no route left.
        stays = name in old and (name in new or name not in owned)
        if routes or name in claimed or stays:
            sites[name] = replace(settings_from, backend=routes.pop("", None), paths=routes)
    networks = dict(deployed.networks)
    networks.update({service: joined for service, joined in wanted.networks.items() if is_own(service)})
    config = _merge_config(deployed, wanted, claimed | (old.keys() - sites.keys()))
    merged = replace(deployed, sites=tuple(sites.values()), networks=networks, config=config)
    is_same = sites == old and config == normalize_config(deployed.config) and {*merged.joined} <= {*deployed.joined}
    return deployed if is_same else merged


def list_owned(https: Https, is_own: IsOwn) -> set[str]:
    """Return the sites whose shortest path the stack serves, and those that redirect to them."""
    routed = {site.name: _list_routes(site) for site in https.sites if site.backends}
    owned = set()
    for name, routes in routed.items():
        shortest = min(sorted(routes), key=len)
        if is_own(routes[shortest].service):
            owned.add(name)
    return owned | {site.name for site in https.sites if site.name not in routed and site.redirect in owned}


def _list_routes(site: Site | None) -> Mapping[str, Backend]:
    """Return the site's backends by path, with "" for its `service`."""
    if site is None:
        return {}
    if site.backend:
        return {"": site.backend, **site.paths}
    return dict(site.paths)


def _merge_routes(old: Site | None, new: Site | None, is_own: IsOwn) -> dict[str, Backend]:
    """Return the deployed routes of a site, with those to this stack as the inventory has them.

    A route that the inventory gives to another stack stays, because no service would serve it otherwise.
    """
    before = _list_routes(old)
    after = _list_routes(new)
    routes = {path: backend for path, backend in before.items() if path in after or not is_own(backend.service)}
    for path in after:
        if not is_own(after[path].service):
            continue
        if old and path in before and not is_own(before[path].service):
            raise shared_error(f"service {before[path].service} of another stack serves it", f"site {old.name}{path}")
        routes[path] = after[path]
    return {path: routes[path] for path in (*after, *before) if path in routes}


def _merge_config(deployed: Https, wanted: Https, names: set[str]) -> str:
    """Return the deployed `https.config`, with the wanted snippets of the sites with these `names`.

    A site must never be deployed without its snippet, which may ask for a password.
    """
    config = copy_snippets(normalize_config(wanted.config), normalize_config(deployed.config), names)
    if missed := sorted((find_snippets(wanted.config) & names) - find_snippets(config)):
        raise shared_error("its snippet cannot be separated from the rest of `https.config`", f"site {missed[0]}")
    return config
