package helm

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"

	h "rusd/tests/harness"
)

// start runs a command until the test ends.
func (r *release) start(name string, box sandbox, args ...string) {
	cmd, log := box.command(args...), logFile(r.namespace, name)
	defer log.Close()
	cmd.Stdout, cmd.Stderr = log, log
	h.Check(r, cmd.Start())
	r.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})
}

func (r *release) awaitThreeMembers(box sandbox, endpoint string) {
	r.await(func() error {
		text, err := output(box.command("etcdctl", "--endpoints="+endpoint, "endpoint", "health", "--cluster", "-w=json"))
		if strings.Count(text, `"health":true`) != 3 {
			return fmt.Errorf("want three healthy members, got %s, %v", text, err)
		}
		return err
	})
}

func TestComposeFile(t *testing.T) {
	r := newRelease(t, "compose")
	var project struct {
		Services map[string]struct {
			Command, Tmpfs []string
			Environment    map[string]string
			Healthcheck    struct{ Test []string }
			ReadOnly       bool `json:"read_only"`
			Volumes        []struct{ Source, Target string }
		}
	}
	h.Check(t, json.Unmarshal([]byte(r.run("docker-compose -f packaging/compose.yaml config --format json")), &project))
	boxes, hosts := map[string]sandbox{}, ""
	for name, service := range project.Services {
		box := newSandbox(r.namespace, "rusd")
		box.ReadOnly = service.ReadOnly
		for variable, value := range service.Environment {
			box.Env = append(box.Env, variable+"="+value)
		}
		for _, v := range service.Volumes {
			box.Mounts = append(box.Mounts, mount{Source: directory("volumes", v.Source), Target: v.Target})
		}
		for _, target := range service.Tmpfs {
			box.Mounts = append(box.Mounts, mount{Source: t.TempDir(), Target: target})
		}
		boxes[name], hosts = box, hosts+box.IP+" "+name+"\n"
	}
	for name, box := range boxes {
		h.Check(t, os.WriteFile(box.Root+"/etc/hosts", []byte(hosts), 0o644))
		r.start(name, box, project.Services[name].Command...)
	}
	r.awaitThreeMembers(boxes["m1"], "m1:2379")
	for name, box := range boxes {
		r.await(func() error {
			_, err := output(box.command(project.Services[name].Healthcheck.Test[1:]...))
			return err
		})
	}
}

func TestExampleConfigurations(t *testing.T) {
	r := newRelease(t, "examples")
	box := newSandbox(r.namespace, "rusd")
	box.Mounts = []mount{{h.Root() + "/config", "/config", true}}
	for _, name := range []string{"m1", "m2", "m3"} {
		r.start(name, box, "rusd", "--config", "/config/"+name+".toml")
	}
	r.awaitThreeMembers(box, "127.0.0.1:12379")
}
