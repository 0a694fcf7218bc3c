"""Compares informers, the apiservers' replicas and etcd's members with what was committed."""

from kubesim.api.meta import key_of, uid_of
from kubesim.apiserver.process import ALL_KEYS
from kubesim.client.informer import Informer, InformerFactory, reads_fields
from kubesim.client.leader_election import LEASES
from tests.property.ha.history import TIERS, version_of
from tests.property.ha.writes import ELECTION_LEASES, whole


@reads_fields("metadata.labels")
def tiers_of(obj):
    return [obj["metadata"]["labels"]["tier"]]


class CheckedInformer(Informer):
    """An informer of ConfigMaps, with an index, and a handler that rebuilds the cache from its calls alone."""

    def __init__(self, name):
        super().__init__(None, "configmaps")
        self.name = name
        self.handled = {}
        self.add_index("tier", tiers_of)
        self.add_handler(self._on_change)

    def _on_change(self, old, new):
        key = key_of(new or old)
        last_handled = self.handled.pop(key, None)
        assert old == last_handled, f"the handler of {self.name} missed a change of {key}"
        assert old != new, f"the handler of {self.name} was called without a change of {key}"
        if old and new:
            assert uid_of(old) == uid_of(new), f"{self.name} reports the recreated {key} as updated"
        if new:
            self.handled[key] = new

    def check(self, versions, revision):
        assert self.synced, self.name
        assert self.revision == revision, self.name
        assert set(map(version_of, self.objects.values())) == versions, f"the cache of {self.name} is wrong at revision {revision}"
        assert self.handled == self.objects, f"the handler of {self.name} missed a change"
        for tier in TIERS:
            indexed = set(map(version_of, self.indexed("tier", tier).values()))
            assert indexed == {each for each in versions if each.tier == tier}, f"the index of {self.name} is wrong for tier={tier}"


def start_informers(link):
    """A leader's informers end with its Lease. These go through every fault."""
    factory = InformerFactory(link)
    informers = [factory.informer(resource) for resource in ("pods", "services")]

    def on_synced():
        assert [each.resource for each in informers if not each.synced] == [], f"{link.host} counts as synced before its lists"

    factory.start()
    factory.when_synced(on_synced)


def check_informers(plane, history):
    """All informers, also those of leaders and kubelets, have the whole committed objects. Leases never rest, and are left out."""
    for link in plane.links:
        for watch in link._subscriptions.values():
            if isinstance(watch.subscriber, Informer) and watch.resource != LEASES:
                cached = _by_key(watch.subscriber.objects.values())
                assert cached == _by_key(history.as_served(watch.resource)), f"{link.host} has a wrong cache of {watch.resource}"


def check_stores(plane, history):
    """Each etcd member and each apiserver has the whole record of every committed write, and each member its lease."""
    states = {host: machine.member.state for host, machine in plane.etcd_cluster.machines.items()}
    stores = {host: state.store for host, state in states.items()}
    stores |= {process.host: process.server.store for process in plane.apiservers.values()}
    committed = _whole_records(history.records.values())
    for host, store in stores.items():
        assert _whole_records(store.range(*ALL_KEYS).kvs) == committed, f"{host} differs from what was committed"

    leased_keys = {(record.lease, key) for key, record in history.records.items() if record.lease}
    for host, state in states.items():
        assert {(lease, key) for lease in state.leases.by_id for key in state.leases.keys(lease)} == leased_keys, f"{host} has other leases"


def _by_key(objects):
    return {key_of(obj): obj for obj in objects}


def _whole_records(records):
    return {each.key: whole(each) for each in records if not each.key.startswith(ELECTION_LEASES)}
