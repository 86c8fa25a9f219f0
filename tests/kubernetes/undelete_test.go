package kubernetes

import (
	"fmt"
	"syscall"
	"testing"

	core "k8s.io/api/core/v1"
	meta "k8s.io/apimachinery/pkg/apis/meta/v1"

	"rusd/tests/harness"
)

func TestUndeleteBringsBackConfigMapsAndSecrets(t *testing.T) {
	t.Parallel()
	insist(t, func() {
		p, archive := startPlane(t, rusd, 1), "file://"+t.TempDir()
		s, m := p.store, p.store.members[0]
		m.end(syscall.SIGTERM)
		m.Command = append(m.Command, "--backup-url="+archive)
		s.revive()
		eventually(func() { run(harness.RusdutlBin(), "backup", "verify", archive) })

		const namespace = "undelete"
		api, name := p.typed.CoreV1(), meta.ObjectMeta{Name: "precious"}
		maps, secrets := api.ConfigMaps(namespace), api.Secrets(namespace)
		eventually(func() { must(api.Namespaces().List(soon(), meta.ListOptions{})) })
		must(api.Namespaces().Create(soon(), &core.Namespace{ObjectMeta: meta.ObjectMeta{Name: namespace}}, meta.CreateOptions{}))
		configMap := must(maps.Create(soon(), &core.ConfigMap{ObjectMeta: name, Data: map[string]string{"k": "v"}}, meta.CreateOptions{}))
		secret := must(secrets.Create(soon(), &core.Secret{ObjectMeta: name, StringData: map[string]string{"k": "v"}}, meta.CreateOptions{}))
		before := fmt.Sprint(s.revision())
		ok(maps.Delete(soon(), name.Name, meta.DeleteOptions{}))
		ok(secrets.Delete(soon(), name.Name, meta.DeleteOptions{}))
		s.compact()

		eventually(func() { run(harness.RusdutlBin(), "backup", "get", archive, "any", "--to-revision", before) })
		for _, resource := range []string{"configmaps", "secrets"} {
			run(harness.RusdctlBin(), "undelete", "/registry/"+resource+"/"+namespace+"/", "--from", archive,
				"--to-revision", before, "--yes", "--endpoints", m.clientURL(), "--command-timeout=1m",
				"--cacert", s.files.TrustedCAFile, "--cert", s.files.CertFile, "--key", s.files.KeyFile)
		}
		// Version "0" is served from the API server's cache.
		for _, version := range []string{"", "0"} {
			eventually(func() {
				gotMap := must(maps.Get(soon(), name.Name, meta.GetOptions{ResourceVersion: version}))
				gotSecret := must(secrets.Get(soon(), name.Name, meta.GetOptions{ResourceVersion: version}))
				equal([]any{gotMap.UID, gotMap.Data}, []any{configMap.UID, configMap.Data})
				equal([]any{gotSecret.UID, gotSecret.Data}, []any{secret.UID, secret.Data})
			})
		}
	})
}
