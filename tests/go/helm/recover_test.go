package helm

import (
	"fmt"
	"testing"

	h "rusd/tests/harness"
)

func TestKubectlAppliesObjectsFromABackup(t *testing.T) {
	r := newRelease(t, "recover")
	r.run("kubectl apply -f tests/go/helm/testdata/objects.yaml")
	const content = "kubectl get configmap/web deployment/web -o jsonpath='{range .items[*]}{.metadata.labels}{.data}{.binaryData}{.spec}{end}'"
	before, files := r.run(content), ""
	for _, resource := range []string{"configmaps", "deployments"} {
		path := file(nil)
		r.await(func() error {
			_, err := shell(fmt.Sprintf("%q backup get %q /registry/%s/recover/web -w yaml >%q", h.RusdutlBin(), planeArchive(), resource, path))
			return err
		})
		files += " -f " + path
	}
	r.run("kubectl delete configmap/web deployment/web")
	r.run("kubectl apply --validate=strict" + files)
	r.equal("the objects", r.run(content), before)
}
