"""Mix deploys, failures, kills, rollbacks, heals, plain Helm and kubectl at random, and check what happens to the data.

A driver connects this to a fake or a real cluster. It has ``kube``, ``namespace``, ``chart`` and ``short_timeout``,
and these methods: ``run(*arguments)``, ``kill(number, *arguments)``, ``helm_upgrade(values)``,
``helm_rollback(revision)``, ``edit(ref, patch)`` and ``start_pods(tag)``.
The chart has the values of fakes/deployer.py.
"""

import base64
import json
import re
from itertools import count

from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from meshkit.clusters.backends.client_protocols import Ref
from meshkit.deploy.helm_revisions import Revisions

NAME = "backend"
CLAIM = "PersistentVolumeClaim"
KEEP = {"helm.sh/resource-policy": "keep"}
RELEASE = ("HelmRelease", NAME, "")
CONTENTS = st.fixed_dictionaries(
    {
        "claims": st.sampled_from([("data",), ("data", "logs"), ("kept",), ()]),
        "keys": st.sampled_from([{"a": "1"}, {"a": "2", "b": "1"}, {}, None]),
    }
)
OUTCOMES = st.sampled_from(["good", "late", "late", "hook"])
"""The pods of a late version start only after ``start_pods``, so its deploy times out."""


def encode(texts):
    return {key: base64.b64encode(text.encode()).decode() for key, text in texts.items()}


def create_objects(claims, keys):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}}
    for name in claims:
        metadata = {"name": name, "annotations": KEEP if name == "kept" else {}}
        yield {"apiVersion": "v1", "kind": CLAIM, "metadata": metadata, "spec": spec}
    if keys is not None:
        yield {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}, "data": encode(keys)}


def identify(deletion):
    return deletion["kind"], deletion["name"], deletion["key"]


class ReleaseData(RuleBasedStateMachine):
    """``working`` is the last revision that a successful command has left, or 0."""

    def __init__(self, driver):
        super().__init__()
        self.driver = driver
        self.stored = Revisions(driver.kube, driver.namespace, NAME)
        self.numbers = count(1)
        self.working = 0
        self.waiting = set()

    @initialize(contents=CONTENTS, outcome=OUTCOMES)
    def install(self, contents, outcome):
        self.deploy(contents, outcome, "stop")

    @rule(contents=CONTENTS, outcome=OUTCOMES, reaction=st.sampled_from(["rollback", "stop"]))
    def deploy(self, contents, outcome, reaction):
        existed = bool(self.stored.list_statuses())
        code, said = self.run_as_planned(*self.write(contents, outcome), f"--on-failure={reaction}")
        assert code == (outcome != "good"), said
        assert self.stored.list_statuses() or not existed
        if not code:
            self.working = self.last
        elif self.working and reaction == "rollback":
            assert "rolled back" in said or "it would delete key" in said, said
            if "rolled back" in said:
                assert self.read_tag(self.last) not in self.waiting
                self.working = self.last
        elif self.working:
            goal = int(re.search(r"to revision (\d+)", self.plan("rollback", NAME)["clusters"][0]["reason"])[1])
            assert goal >= self.working
            assert self.read_tag(goal) not in self.waiting

    @rule(contents=CONTENTS, outcome=OUTCOMES, moment=st.integers(2, 9))
    def deploy_and_kill(self, contents, outcome, moment):
        arguments = self.write(contents, outcome)
        plan = self.plan(*arguments)
        before = self.read_data()
        self.driver.kill(moment, "deploy", *arguments, "--yes")
        if outcome == "good" and not self.driver.run("deploy", "status", NAME)[0]:
            self.working = self.last
        self.check_losses(before, plan)

    @precondition(lambda self: self.waiting)
    @rule()
    def let_pods_start(self):
        for tag in self.waiting:
            self.driver.start_pods(tag)
        self.waiting.clear()

    @rule()
    def roll_back(self):
        code, said = self.driver.run("deploy", "rollback", NAME, "--dry-run")
        if code:
            assert "another program" in said or "no working revision" in said, said
            return
        last = self.last
        code, said = self.run_as_planned("rollback", NAME)
        if code:
            assert not self.working, said  # the only earlier revisions have failed too
        elif self.last != last:
            self.working = self.last

    @rule(option=st.sampled_from(["--heal", "--heal-secrets"]))
    def heal(self, option):
        before = self.read_data()
        code, said = self.run_as_planned(option, "--name", NAME)
        assert not code, said
        assert option == "--heal-secrets" or before.items() <= self.read_data().items()

    @rule(contents=CONTENTS, outcome=st.sampled_from(["good", "hook"]))
    def upgrade_with_helm(self, contents, outcome):
        if self.driver.helm_upgrade(self.create_values(contents, outcome)):
            self.working = self.last

    @rule()
    def roll_back_with_helm(self):
        # Hypothesis needs repeatable preconditions, and after a kill, the working revision depends on threads.
        if self.working and self.driver.helm_rollback(self.working):
            self.working = self.last

    @rule(name=st.sampled_from(["data", "logs"]), key=st.sampled_from(["a", "own"]), protects=st.booleans())
    def edit_with_kubectl(self, name, key, protects):
        ref = Ref(CLAIM, name, self.driver.namespace) if protects else Ref("Secret", "keys", self.driver.namespace)
        patch = {"metadata": {"annotations": KEEP}} if protects else {"data": encode({key: f"by-{next(self.numbers)}"})}
        if self.driver.kube.get(ref):
            self.driver.edit(ref, patch)

    @invariant()
    def working_revision_is_stored(self):
        assert not self.working or self.working in self.stored.list_statuses()

    @property
    def last(self):
        return max(self.stored.list_statuses(), default=0)

    def create_values(self, contents, outcome):
        tag = f"{'missing' if outcome == 'late' else 'good'}{next(self.numbers)}"
        if outcome == "late":
            self.waiting.add(tag)
        return {"image": {"tag": tag}, "hookFails": outcome == "hook", "more": list(create_objects(**contents))}

    def write(self, contents, outcome):
        """Write a values file, and return the arguments that deploy it."""
        file = self.driver.chart.with_name("values.json")
        file.write_text(json.dumps(self.create_values(contents, outcome)))
        timeout = self.driver.short_timeout if outcome == "late" else "5m"
        return str(self.driver.chart), "--name", NAME, "--adopt", f"--values={file}", f"--timeout={timeout}"

    def read_tag(self, revision):
        return re.search(r"(missing|good)\d+", self.stored.read(revision).manifest)[0]

    def read_data(self):
        """Return the release, its claims, their protections and its Secret's keys, with values that identify them."""
        kube = self.driver.kube
        found = {RELEASE: True} if self.stored.list_statuses() else {}
        for each in kube.list_metadata(CLAIM, self.driver.namespace):
            if not each.get("deletionTimestamp"):
                found[CLAIM, each["name"], ""] = each["uid"]
                if KEEP.items() <= (each.get("annotations") or {}).items():
                    found[CLAIM, each["name"], "protection"] = True
        if secret := kube.get(Ref("Secret", "keys", self.driver.namespace)):
            found["Secret", "keys", ""] = secret["metadata"]["uid"]
            found |= {("Secret", "keys", key): value for key, value in (secret.get("data") or {}).items()}
        return found

    def plan(self, *arguments):
        code, said = self.driver.run("deploy", *arguments, "--dry-run", "-ojson")
        assert not code, said
        return json.loads(said)[0]

    def run_as_planned(self, *arguments):
        """Run a command. It may lose only what its plan names, and if it succeeds, it does all that the plan names."""
        plan = self.plan(*arguments)
        before = self.read_data()
        code, said = self.driver.run("deploy", *arguments, "--yes")
        lost = self.check_losses(before, plan)
        if not code:
            assert set(map(identify, plan["deletions"])) <= lost
            lines = "\n".join(line for each in plan["clusters"] for line in each["differences"])
            existing = {f"{kind.lower()}/{name}" for kind, name, _ in self.read_data()}
            for sign, title in re.findall(rf"^([-+=]) ((?:secret|{CLAIM.lower()})/\w+)", lines, re.MULTILINE):
                assert (title in existing) == (sign != "-")
        return code, said

    def check_losses(self, before, plan):
        after = self.read_data()
        named = set(map(identify, plan["deletions"]))
        lost = {key for key, value in before.items() if after.get(key) != value}
        unnamed = {key for key in lost if not named & {key, (*key[:2], "")}}
        assert not unnamed
        return lost
