"""The Helm chart under a kubelet, by the commands of its page."""

import json
from pathlib import Path

import backups
from application import Application
from machine import AWS_VARIABLES, Machine
from manual import block, check_first_log
from production import IS_HEALTHY
from shell import FILES, HERE, PREVIOUS, TOOLS, WORK, expect, report, run, wait_for

PAGE = "deploy/kubernetes/README.md"
KUBECTL = "kubectl --namespace vault"
VALUES = {
    "separateMachines": "preferred",
    "environmentSecret": "aws",
    "config": 'seal "awskms" { region = "eu-west-1" kms_key_id = "alias/holdfast" }',
}
# In a user namespace, systemd-nspawn would let the machine write to the host's controllers of version 1.
INIT = """for controller in $(findmnt --list --noheadings --types cgroup --output TARGET | grep -v systemd); do
        mount -o remount,bind,ro $controller
    done
    exec /lib/systemd/systemd"""


def main() -> None:
    folders = {TOOLS / "kubernetes": "/tools", WORK / "archives": "/archives", HERE: "/test"}
    binds = [f"--bind-ro={source}:{target}" for source, target in folders.items()]
    node = Machine("kubernetes", "--private-users=0:65536", *binds, "sh", "-ec", INIT)
    run(f"for network in 10.88.0.0/24 10.96.0.0/24; do ip route add $network via {node.address}; done")
    node.receive_package(FILES)
    node.run(f"""sudo apt install --yes ./holdfast_*.deb
        sudo /test/start-kubernetes {node.address}
        export KUBECONFIG=/etc/kubernetes/config VAULT_CACERT=$PWD/ca.crt VAULT_TLS_SERVER_NAME=vault""")
    report("Kubernetes runs")

    application = install(node, FILES, {"uid": 54321, "gid": 54322})
    check_first_log(server_logs(node), "disable_mlock")
    for step in (commands_in_pod, workload, backup_job):
        step(node)
    with application.load("the loss of a volume"):
        node.run(block(PAGE, "delete pod vault-1"))
        wait_until_healthy(node)
    restore(node, application)
    node.run("helm uninstall vault --namespace vault; kubectl delete namespace vault")
    upgrade(node, install(node, PREVIOUS, {}))


def unpack_chart(node: Machine, release: Path) -> None:
    chart = node.home / "deploy/helm"
    run(f"rm -rf {chart}; mkdir -p {chart}; tar --extract --strip-components=1 --directory {chart} --file {release}/holdfast-*.tgz")


def install(node: Machine, release: Path, values: dict[str, int]) -> Application:
    unpack_chart(node, release)
    node.write("values.json", json.dumps(VALUES | values))
    node.write("aws.env", AWS_VARIABLES)
    notes = node.run(block(PAGE, "helm install").strip() + " --values values.json 2>&1")
    assert "warning" not in notes.lower(), notes
    node.run(block(PAGE, "openssl req") + f"{KUBECTL} create secret generic aws --from-env-file=aws.env")
    address = node.run(f"{KUBECTL} get service vault --output=jsonpath={{.spec.clusterIP}}") + ":8200"
    node.run(f"export VAULT_ADDR=https://{address} VAULT_TOKEN=; {KUBECTL} rollout status statefulset vault --timeout=5m")
    # kube-proxy refuses connections to the service until it has learnt of the ready pods.
    node.wait_for("vault status")
    # `export` succeeds even if the login fails.
    node.run(block(PAGE, "kubectl create token") + 'test -n "$VAULT_TOKEN"')
    wait_until_healthy(node)
    report(f"the chart of {images(node)} gives three voters and an administrator")
    return Application(node, address, has_tls=True)


def wait_until_healthy(node: Machine) -> None:
    node.run(f"{KUBECTL} rollout status statefulset vault --timeout=8m")
    node.wait_for(IS_HEALTHY)


def images(node: Machine) -> str:
    return node.run(f"{KUBECTL} get pods --selector=component=server --output=json | jq -r .items[].spec.containers[].image | sort -u")


def server_logs(node: Machine) -> str:
    return node.run(f"{KUBECTL} logs --selector=component=server --tail=-1")


def commands_in_pod(node: Machine) -> None:
    enter = f"{KUBECTL} exec vault-0 --"
    expect("uid=54321", node.run(f"{enter} id"))
    node.run(f"""{enter} vault login $VAULT_TOKEN
        {enter} vault operator incident -output=incident.jsonl.gz
        {enter} vault operator raft snapshot save /tmp/backup.snap
        {enter} vault audit enable file file_path=/vault/audit/vault_audit.log""")
    expect("emptyDir", node.refusal("vault audit enable -path=temporary file file_path=/tmp/audit.log"))
    node.run("vault audit disable file")
    report("in a pod with another user, the client logs in and writes its files")


def workload(node: Machine) -> None:
    node.write("app.yaml", block(PAGE, "kind: Pod").replace("registry.example/holdfast:VERSION", images(node)))
    node.run("sed s,registry.example/app,localhost/base:app, -i app.yaml; vault write secret/app password=swordfish")
    node.run("sudo ctr --namespace k8s.io images tag localhost/base:latest localhost/base:app")
    node.run(block(PAGE, "app.yaml") + "kubectl wait --namespace app pod/app --for=condition=Ready --timeout=4m")
    expect("swordfish", node.run("kubectl exec --namespace app app -- cat /vault/secrets/password"))
    report("a workload gets its secret through the agent and its service account")


def backup_job(node: Machine) -> None:
    node.run(f"{KUBECTL} create job now --from=cronjob/vault-backup; {KUBECTL} wait job/now --for=condition=Complete --timeout=4m")
    node.run("ls /srv/volume-*/vault-*.snap")
    report("the backup job stores a snapshot")


def restore(node: Machine, application: Application) -> None:
    node.run(f"""vault write {backups.SCHEDULE} storage_type=aws-s3 aws_s3_region=eu-west-1 aws_s3_bucket=backups path_prefix=vault \
        interval=6h retain=28 archive_interval=10s""")
    node.wait_for(f"vault read -field=last_snapshot_url {backups.STATUS} | grep snap")
    backups.fill_bucket(node, application)

    def start() -> None:
        node.run(block(PAGE, "restore=s3"))
        wait_for("the download", lambda: "-restore: reading a snapshot" in server_logs(node))

    def is_restoring() -> bool:
        pods = json.loads(node.run(f"{KUBECTL} get pods --selector=component=server --output=json"))["items"]
        states = [(state["restartCount"], state["ready"]) for pod in pods for state in pod["status"]["containerStatuses"]]
        assert server_logs(node).count("-restore: reading a snapshot") == 1, "several pods restore"
        return states == [(0, False)] * 3

    backups.restore_slowly(start, is_restoring)
    wait_until_healthy(node)
    application.check_writes("the loss of all volumes")


def upgrade(node: Machine, application: Application) -> None:
    unpack_chart(node, FILES)
    with application.load("the upgrade of the chart"):
        # The label restarts the pods even if both releases are the same.
        node.run(block(PAGE, "--reset-then-reuse-values").strip() + " --set podLabels.upgraded=yes")
        wait_until_healthy(node)
    node.run(f"{KUBECTL} get pods --selector=upgraded=yes --output=name | wc -l | grep -x 3")
    report(f"all pods run {images(node)}")
