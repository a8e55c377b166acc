#!/usr/bin/env bash
# Starts a Kubernetes cluster of one machine, at 10.77.0.1. Only for sandbox.sh.
set -euo pipefail
cd "${SANDBOX:?run this in sandbox.sh}"
export KUBECONFIG=$HOME/.kube/config
ip=10.77.0.1

run() {
    setsid "$@" </dev/null >"$1.log" 2>&1 &
}

eventually() {
    local deadline=$((SECONDS + 600))
    until "$@" >attempt.log 2>&1; do
        if ((SECONDS > deadline)); then tail ./*.log && exit 1; fi
        sleep 1
    done
}

# containerd would pull its pause image, whatever the pull policy.
gcc -static -Os -x c -o pause - <<<'int pause(void); int main(void) { for (;;) pause(); }'
tar -cf pause-layer.tar pause
umoci init --layout pause.oci
umoci new --image pause.oci:1
umoci raw add-layer --image pause.oci:1 pause-layer.tar
umoci config --image pause.oci:1 --config.entrypoint /pause --config.user 65535:65535
tar -cf pause.tar -C pause.oci oci-layout index.json blobs

ip link add cni0 address 02:00:00:77:00:01 type bridge
ip address add $ip/16 dev cni0
ip link set cni0 up
ip route add 10.78.0.0/24 dev cni0
sysctl -q net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=1
# The kubelet would write these for the whole machine. It gets private files instead.
for setting in vm/overcommit_memory=1 kernel/panic=10 kernel/panic_on_oops=1; do
    file=$(mktemp -p /run)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done

key=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2)
openssl req -x509 "${key[@]}" -subj /CN=ca -keyout ca.key -out ca.crt 2>/dev/null
issue() { # NAME SUBJECT [OPTION]...
    openssl req -x509 "${key[@]}" -CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE \
        -keyout "$1.key" -out "$1.crt" -subj "${@:2}" 2>/dev/null
}
issue api /CN=api -addext "subjectAltName=IP:$ip,IP:10.78.0.1,DNS:kubernetes.default.svc"
issue admin /O=system:masters/CN=admin
openssl genrsa -out accounts.key 2048
kubectl config set-cluster c --server https://$ip:23443 --certificate-authority ca.crt
kubectl config set-credentials a --client-certificate admin.crt --client-key admin.key
kubectl config set-context c --cluster c --user a
kubectl config use-context c

run etcd --data-dir /run/etcd --listen-client-urls http://127.0.0.1:23379 --advertise-client-urls http://127.0.0.1:23379 \
    --listen-peer-urls http://127.0.0.1:23380
run kube-apiserver --etcd-servers http://127.0.0.1:23379 --bind-address $ip --advertise-address $ip --secure-port 23443 \
    --tls-cert-file api.crt --tls-private-key-file api.key --client-ca-file ca.crt --authorization-mode RBAC \
    --service-cluster-ip-range 10.78.0.0/24 --service-node-port-range 23500-23599 --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file accounts.key --service-account-signing-key-file accounts.key \
    --kubelet-client-certificate admin.crt --kubelet-client-key admin.key --kubelet-preferred-address-types InternalIP

mkdir -p cni
cat >cni/10.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [{"type": "bridge", "bridge": "cni0", "hairpinMode": true,
 "ipam": {"type": "host-local", "ranges": [[{"subnet": "10.77.0.0/16", "gateway": "$ip"}]], "routes": [{"dst": "10.78.0.0/24", "gw": "$ip"}]}}]}
END
cat >containerd.toml <<END
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt", "io.containerd.snapshotter.v1.aufs"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "localhost/pause:1"
restrict_oom_score_adj = true
disable_apparmor = true
cni = {bin_dir = "$TOOLS/usr/lib/cni", conf_dir = "$SANDBOX/cni"}
END
run containerd --config containerd.toml
eventually ctr version
ctr -n k8s.io images import --base-name localhost/pause pause.tar

cat >kubelet.yaml <<END
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: $ip
port: 23250
healthzPort: 0
authentication: {x509: {clientCAFile: $SANDBOX/ca.crt}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
cgroupDriver: cgroupfs
failCgroupV1: false
protectKernelDefaults: true
oomScoreAdj: 0
maxOpenFiles: $(ulimit -Hn)
clusterDNS: [$ip]
clusterDomain: cluster.local
resolvConf: ""
volumePluginDir: $SANDBOX/plugins
imageGCHighThresholdPercent: 100
evictionHard: {memory.available: 100Mi}
makeIPTablesUtilChains: false
END
eventually kubectl get --raw /readyz
common=(--kubeconfig "$KUBECONFIG" --leader-elect=false --secure-port 0)
run kube-controller-manager "${common[@]}" --root-ca-file ca.crt --service-account-private-key-file accounts.key --flex-volume-plugin-dir "$SANDBOX/plugins"
run kube-scheduler "${common[@]}"
run kubelet --config kubelet.yaml --kubeconfig "$KUBECONFIG" --node-ip $ip
run kube-proxy --kubeconfig "$KUBECONFIG" --proxy-mode iptables --cluster-cidr 10.77.0.0/16 --oom-score-adj 0 \
    --conntrack-max-per-core 0 --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0
# No `forward`: other names do not exist.
cat >Corefile <<END
.:53 {
    bind $ip
    kubernetes cluster.local {
        kubeconfig $KUBECONFIG c
        ttl 5
    }
    hosts /dev/null example.org {
        $ip lab.example.org s3.example.org
    }
}
END
run coredns

{ echo '{"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "provisioner": "kubernetes.io/no-provisioner", "allowVolumeExpansion": true,
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}}}'
  for n in {1..30}; do
    mkdir -p "volumes/$n/lost+found"
    echo '{"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "v'"$n"'"}, "spec": {"capacity": {"storage": "20Gi"},
      "accessModes": ["ReadWriteOnce"], "storageClassName": "local", "local": {"path": "'"$SANDBOX/volumes/$n"'"},
      "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}]}}}}'
  done; } | kubectl create -f - >/dev/null
kubectl label namespace default pod-security.kubernetes.io/{enforce,warn}=restricted
eventually kubectl wait --for condition=Ready node/box
