package helm

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	h "rusd/tests/harness"
)

// pod has the fields that the kubelet of these tests implements. It runs only the first container.
type pod struct {
	Metadata metadata
	Spec     struct {
		RestartPolicy, ServiceAccountName string
		TerminationGracePeriodSeconds     int
		SecurityContext                   struct{ RunAsUser, RunAsGroup, FSGroup int }
		Containers                        []container
		Volumes                           []volume
	}
}

type container struct {
	Name, Image   string
	Command, Args []string
	EnvFrom       []struct{ ConfigMapRef, SecretRef *reference }
	Env           []struct {
		Name, Value string
		ValueFrom   *struct {
			FieldRef         struct{ FieldPath string }
			ResourceFieldRef struct{ Resource string }
			SecretKeyRef     *reference
		}
	}
	Ports []struct {
		Name          string
		ContainerPort int
	}
	VolumeMounts []struct {
		Name, MountPath string
		ReadOnly        bool
	}
	Resources                                   struct{ Limits struct{ Memory string } }
	SecurityContext                             struct{ ReadOnlyRootFilesystem bool }
	StartupProbe, LivenessProbe, ReadinessProbe *probe
}

type reference struct {
	Name, Key string
	Optional  bool
}

type volume struct {
	Name                  string
	PersistentVolumeClaim *struct{ ClaimName string }
	Secret                *struct {
		SecretName  string
		DefaultMode os.FileMode
		Optional    bool
	}
	// Projected is the service account.
	Projected *struct{}
}

func (p pod) path() string { return core(p.Metadata.Namespace, "pods", p.Metadata.Name) }

func readSecret(namespace string, from reference) (map[string][]byte, error) {
	var secret struct{ Data map[string][]byte }
	err := api("GET", core(namespace, "secrets", from.Name), nil, &secret)
	if err != nil && from.Optional && strings.Contains(err.Error(), "404 Not Found") {
		err = nil
	}
	return secret.Data, err
}

var variable = regexp.MustCompile(`\$\(\w+\)`)

func expand(text string, env map[string]string) string {
	return variable.ReplaceAllStringFunc(text, func(match string) string {
		if value, ok := env[match[2:len(match)-1]]; ok {
			return value
		}
		return match
	})
}

func (p pod) environment() (map[string]string, error) {
	c, namespace, env := p.Spec.Containers[0], p.Metadata.Namespace, map[string]string{}
	env["KUBERNETES_SERVICE_HOST"], env["KUBERNETES_SERVICE_PORT"] = nodeIP, "6443"
	for _, from := range c.EnvFrom {
		var data map[string][]byte
		var err error
		if from.SecretRef != nil {
			data, err = readSecret(namespace, *from.SecretRef)
		} else {
			err = api("GET", core(namespace, "configmaps", from.ConfigMapRef.Name), nil, &struct{ Data map[string]string }{env})
			if err != nil && from.ConfigMapRef.Optional && strings.Contains(err.Error(), "404 Not Found") {
				err = nil
			}
		}
		if err != nil {
			return nil, err
		}
		for name, value := range data {
			env[name] = string(value)
		}
	}
	for _, v := range c.Env {
		switch from := v.ValueFrom; {
		case from == nil:
			env[v.Name] = expand(v.Value, env)
		case from.FieldRef.FieldPath == "metadata.name":
			env[v.Name] = p.Metadata.Name
		case from.FieldRef.FieldPath == "spec.nodeName":
			env[v.Name] = "node"
		case from.ResourceFieldRef.Resource == "limits.memory":
			env[v.Name] = fmt.Sprint(h.Must(strconv.Atoi(strings.TrimSuffix(c.Resources.Limits.Memory, "Gi"))) << 30)
		default:
			data, err := readSecret(namespace, *from.SecretKeyRef)
			if value, ok := data[from.SecretKeyRef.Key]; ok {
				env[v.Name] = string(value)
			} else if err != nil || !from.SecretKeyRef.Optional {
				return nil, fmt.Errorf("no value at %v: %v", from.SecretKeyRef, err)
			}
		}
	}
	return env, nil
}

// provide returns the directory of a volume. As in Kubernetes, root owns it, and the pod has access through fsGroup.
func (p pod) provide(v volume) (string, error) {
	dir, access := directory("volumes", p.Metadata.UID, v.Name), "g+rwX"
	switch {
	case v.PersistentVolumeClaim != nil:
		var claim struct{ Metadata metadata }
		err := api("GET", core(p.Metadata.Namespace, "persistentvolumeclaims", v.PersistentVolumeClaim.ClaimName), nil, &claim)
		if err != nil || claim.Metadata.DeletionTimestamp != "" {
			return "", fmt.Errorf("the claim of %s is gone: %v", v.Name, err)
		}
		dir = filepath.Dir(directory("volumes", claim.Metadata.UID, "lost+found"))
	case v.Projected != nil:
		var issued struct{ Status struct{ Token string } }
		account := core(p.Metadata.Namespace, "serviceaccounts", p.Spec.ServiceAccountName)
		if err := api("POST", account+"/token", object{}, &issued); err != nil {
			return "", err
		}
		ca := string(h.Must(os.ReadFile(apiCA.CertFile)))
		for name, content := range map[string]string{"token": issued.Status.Token, "namespace": p.Metadata.Namespace, "ca.crt": ca} {
			must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
		}
	case v.Secret != nil:
		data, err := readSecret(p.Metadata.Namespace, reference{Name: v.Secret.SecretName, Optional: v.Secret.Optional})
		if err != nil {
			return "", err
		}
		for name, content := range data {
			must(os.WriteFile(filepath.Join(dir, name), content, v.Secret.DefaultMode))
		}
		access = "g+rX"
	}
	_, err := shell(fmt.Sprintf(`chgrp -R %d "$DIR"; chmod -R %s "$DIR"`, p.Spec.SecurityContext.FSGroup, access), "DIR="+dir)
	return dir, err
}

// mounts fails while a claim or a Secret is missing.
func (p pod) mounts() (mounts []mount, err error) {
	for _, m := range p.Spec.Containers[0].VolumeMounts {
		at := slices.IndexFunc(p.Spec.Volumes, func(v volume) bool { return v.Name == m.Name })
		dir, err := p.provide(p.Spec.Volumes[at])
		if err != nil {
			return nil, err
		}
		mounts = append(mounts, mount{dir, m.MountPath, m.ReadOnly})
	}
	return mounts, nil
}
