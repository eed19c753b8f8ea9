"""The commands that start a bare Kubernetes API server, in a folder with `ca.crt`, its key `tls.key`, and `tokens`."""

import os
from pathlib import Path

PROGRAMS = Path(os.environ["HOLDFAST_PROGRAMS"]) / "bin"
PORT = 6443
SERVER_FLAGS = f"""
    --etcd-servers=http://127.0.0.1:2379 --secure-port={PORT} --bind-address=127.0.0.1 --advertise-address=127.0.0.1
    --tls-cert-file=ca.crt --tls-private-key-file=tls.key --token-auth-file=tokens --authorization-mode=RBAC
    --service-account-issuer=https://kubernetes.test --service-account-signing-key-file=tls.key --service-account-key-file=ca.crt
    --service-cluster-ip-range=10.0.0.0/24 --endpoint-reconciler-type=none --enable-priority-and-fairness=false
"""
ETCD_FLAGS = """
    --data-dir=etcd --listen-client-urls=http://127.0.0.1:2379 --advertise-client-urls=http://127.0.0.1:2379
    --listen-peer-urls=http://127.0.0.1:2380
"""
COMMANDS = {"etcd": [PROGRAMS / "etcd", *ETCD_FLAGS.split()], "kube-apiserver": [PROGRAMS / "kube-apiserver", *SERVER_FLAGS.split()]}

# The content of `tokens`: the token `admin` has all rights.
TOKENS = "admin,admin,1,system:masters\n"
