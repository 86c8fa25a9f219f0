package helm

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	h "rusd/tests/harness"
)

// release is one test's release of the chart, in a namespace of its own that enforces the level "restricted".
type release struct {
	*testing.T
	name, namespace, kubeconfig string
	// helm is the program that the scripts call as helm.
	helm string
	// login has the flags of etcdctl for a login that the pods do not mount.
	login []string
	// written counts the keys that the cluster has acknowledged.
	written int
}

func newRelease(t *testing.T, namespace string) *release {
	if tools == "" {
		t.Skip("run `scripts/k8s.sh helm`")
	}
	t.Parallel()
	r := &release{T: t, name: "rusd", helm: *helmProgram, namespace: namespace, kubeconfig: kubeconfig(namespace)}
	labels := object{"pod-security.kubernetes.io/enforce": "restricted", "pod-security.kubernetes.io/warn": "restricted"}
	h.Check(t, api("POST", "/api/v1/namespaces", object{"metadata": object{"name": namespace, "labels": labels}}, nil))
	r.await(func() error { return api("GET", core(namespace, "serviceaccounts", "default"), nil, nil) })
	t.Cleanup(func() {
		if incident, ok := incidents.Load(namespace); ok {
			t.Error(incident)
		}
		if t.Failed() {
			t.Log(r.try(`kubectl get pods; kubectl events --types Warning; tail -n 15 "$HOME"/logs/` + namespace + "/* | cut -c -400"))
		}
		h.Check(t, api("DELETE", "/apis/apps/v1/namespaces/"+namespace+"/statefulsets", nil, nil))
	})
	return r
}

func onlyInLongForm(t *testing.T) {
	if testing.Short() {
		t.Skip("only without -short")
	}
}

// functions select the version of Helm, and replace `kubectl exec [--stdin] POD -- COMMAND`, which needs a real kubelet.
const functions = `helm() { command "$HELM" "$@"; }
kubectl() {
	[[ $1 == exec ]] || { command kubectl "$@"; return; }
	local input=/dev/null
	[[ $2 != --stdin ]] || { input=/dev/stdin; shift; }
	unshare --mount --pid --fork bash -c 'exec -a ` + containerInit + ` "$@"' - "$SELF" "$(<"$PODS/$2")" "${@:4}" <"$input"
}
`

func (r *release) try(script string) (string, error) {
	r.Helper()
	r.Log(time.Now().UTC().Format(time.TimeOnly), script)
	return shell(functions+script, "KUBECONFIG="+r.kubeconfig, "HELM="+r.helm, "SELF="+h.Must(os.Executable()),
		"PODS="+directory("exec", r.namespace))
}

// recreate deletes pods and claims that the StatefulSet replaces. kubectl's own wait hangs if an object returns too soon.
func (r *release) recreate(objects string) {
	r.Helper()
	const uids = " --no-headers --output custom-columns=:.metadata.uid"
	old := strings.Fields(r.run("kubectl get " + objects + uids))
	r.run("kubectl delete --wait=false " + objects)
	h.Check(r, h.Until(5*time.Minute, func() error {
		present, err := r.try("sleep 0.5; kubectl get pods,pvc" + uids)
		if err == nil && slices.ContainsFunc(old, func(uid string) bool { return strings.Contains(present, uid) }) {
			err = fmt.Errorf("%s are not deleted yet", objects)
		}
		return err
	}))
}

func (r *release) run(script string) string {
	r.Helper()
	return h.Need(r.try(script))(r)
}

func (r *release) refuses(script, reason string) {
	r.Helper()
	_, err := r.try(script)
	r.failsWith(err, reason)
}

func (r *release) failsWith(err error, reason string) {
	r.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		r.Fatalf("want an error with %q, got %v", reason, err)
	}
}

func (r *release) equal(what, got, want string) {
	r.Helper()
	if got != want {
		r.Fatalf("%s: got %q, want %q", what, got, want)
	}
}

func (r *release) await(condition func() error) {
	r.Helper()
	h.Check(r, until(condition))
}

// deploy is the command that installs or upgrades the release.
func (r *release) deploy(flags string) string {
	return "helm upgrade --install " + r.name + " " + *chartPath + " --reuse-values " + flags
}

func (r *release) member(ordinal int) (box sandbox) {
	r.Helper()
	r.await(func() error {
		found, ok := running.Load(core(r.namespace, "pods", fmt.Sprint(r.name, "-", ordinal)))
		if !ok {
			return fmt.Errorf("the pod %d does not run", ordinal)
		}
		box = found.(sandbox)
		return nil
	})
	return box
}

// etcdctl runs in the pod of a member, as with kubectl exec.
func (r *release) etcdctl(ordinal int, args ...string) (string, error) {
	args = append([]string{"etcdctl", "--dial-timeout=20s", "--command-timeout=20s"}, args...)
	box := r.member(ordinal)
	return output(box.command(append(args, r.loginFor(box)...)...))
}

// query repeats etcdctl until it succeeds, because an election may interrupt it. It does not judge the output.
func (r *release) query(ordinal int, args ...string) (text string) {
	r.Helper()
	r.await(func() (err error) {
		text, err = r.etcdctl(ordinal, args...)
		return err
	})
	return text
}

func (r *release) secret(name, key string) string {
	return string(h.Need(readSecret(r.namespace, reference{Name: name}))(r)[key])
}

func (r *release) awaitPods(all, ready int) {
	r.Helper()
	r.await(func() error {
		var set struct {
			Metadata struct{ Generation int }
			Status   struct{ ObservedGeneration, Replicas, ReadyReplicas, UpdatedReplicas int }
		}
		err := api("GET", "/apis/apps/v1/namespaces/"+r.namespace+"/statefulsets/"+r.name, nil, &set)
		s := set.Status
		if s.ObservedGeneration != set.Metadata.Generation || s.Replicas != all || s.UpdatedReplicas != all || s.ReadyReplicas != ready {
			return fmt.Errorf("want %d pods and %d ready, got %+v, %v", all, ready, set, err)
		}
		return err
	})
}

// check waits for so many pods. They must be the voters, and have every acknowledged key. It returns the member list.
func (r *release) check(replicas int) string {
	r.Helper()
	r.awaitPods(replicas, replicas)
	r.written++
	r.query(0, "put", fmt.Sprint("key", r.written), "value", "--endpoints="+r.name+":2379")
	for i := range replicas {
		keys := strings.Fields(r.query(i, "get", "--prefix", "key", "--keys-only"))
		r.equal(fmt.Sprint("the keys of member ", i), fmt.Sprint(len(keys)), fmt.Sprint(r.written))
	}
	members := r.query(0, "member", "list")
	if strings.Count(members, "\n")+1 != replicas || strings.Count(members, ", false") != replicas {
		r.Fatalf("want %d voters, got:\n%s", replicas, members)
	}
	return members
}

// awaitWaiting waits until a member is alive and says that it is not ready.
func (r *release) awaitWaiting(ordinal int) {
	r.Helper()
	r.await(func() error {
		live, _ := get(r.member(ordinal).IP, 2381, "/livez", 20*time.Second)
		ready, reason := get(r.member(ordinal).IP, 2381, "/readyz", 20*time.Second)
		if live != 200 || ready != 503 {
			return fmt.Errorf("/livez: %d, /readyz: %d %s", live, ready, reason)
		}
		return nil
	})
}

func (r *release) uninstall() {
	r.Helper()
	// Helm 4's default wait can return while the StatefulSet still exists. The legacy one polls each object.
	r.run("helm uninstall " + r.name + " --cascade foreground --wait" + map[string]string{"helm": "=legacy"}[r.helm])
}
