package natscli

import (
	"context"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"petiole/test/faults/rig"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// eventually repeats fn until it succeeds.
func eventually(t *testing.T, fn func() error) {
	t.Helper()
	check(t, rig.Retry(t.Context(), func(context.Context) error {
		err := fn()
		if err != nil && testing.Verbose() {
			t.Log("again:", err)
		}
		return err
	}))
}

// startCluster starts three hubs. A failed test prints their logs.
func startCluster(t *testing.T, hub string, configure func(*rig.Node)) *rig.Cluster {
	c, err := rig.NewCluster(t.TempDir(), hub)
	check(t, err)
	t.Cleanup(func() {
		for _, n := range c.Nodes {
			if t.Failed() && n.Process != nil {
				t.Logf("node %s:\n%s", n.Name, n.Log(2000))
			}
		}
		c.Close()
	})
	for _, n := range c.Nodes {
		configure(n)
	}
	check(t, c.Start(c.Nodes...))
	return c
}

// clusterCommands runs the CLI's cluster commands against three hubs.
func clusterCommands(t *testing.T, cli, hub string) {
	c := startCluster(t, hub, func(n *rig.Node) {
		n.More, n.JetStream = users, "domain: hub, limits { max_ha_assets: 2, max_ack_pending: 50, max_request_batch: 7 }"
	})
	r := &runner{cli: cli, url: c.Nodes[0].URL(), home: t.TempDir()}
	// run repeats a CLI command until its output matches, because any command may fail during an
	// election. An earlier attempt may have taken effect, so some callers also accept the output of
	// a repeated command.
	run := func(args string, want ...string) {
		t.Helper()
		if strings.HasPrefix(args, "server") {
			args += " --user sys --password p"
		}
		eventually(t, func() error {
			p, err := r.start(command{args: strings.Fields(args)})
			if err != nil {
				return err
			}
			<-p.done
			text, _ := p.output()
			for _, w := range want {
				if !regexp.MustCompile(w).MatchString(text) {
					return fmt.Errorf("nats %s does not print %q:\n%s", args, w, text)
				}
			}
			return nil
		})
	}
	const threeCurrent = `Leader: [abc].*\s+Replica: [abc], current.*\s+Replica: [abc], current`
	run("server list 3", `│ a +│ rig`, `│ b +│ rig`, `│ c +│ rig`)
	run("stream add S --subjects s --defaults", `Replicas: 1`)
	run("pub s hello -J -H Nats-Msg-Id:1", `Sequence: 1`, `Domain: "?hub`)
	run("stream edit S --replicas 3 -f", `Replicas: 3|No difference`)
	run("stream info S", threeCurrent, `Messages: 1\n`)
	run("stream info S --json --trace", `"domain": ?"hub"`)
	run("stream report", `│ S .*a\*?, b\*?, c\*? `)
	run("server report jetstream 3", `RAFT Meta Group`, `(?s)(│ true +│ true .*){3}`)
	run("consumer add S C --pull --defaults", `Max Ack Pending: 50\n`, `Max Pull Batch: 7\n`)
	run("stream cluster step-down S", `New leader elected "[abc]"`)
	run("consumer cluster step-down S C", `New leader elected "[abc]"`)
	run("server cluster step-down -f", `New leader elected "[abc]"`)
	run("consumer next S C --no-ack", `hello`)

	run("kv add K --replicas 3 --js-domain hub", threeCurrent)
	run("kv put K key value --js-domain hub", `^value`)
	run("account info", `Domain: hub`)
	run("stream add T --subjects t --replicas 3 --defaults", `max_ha_assets reached`)

	run("stream cluster peer-remove S b -f", `10075`) // the request must fail, because no other node could replace b
	run("stream edit S --replicas 2 -f", `Replicas: 2|No difference`)
	run("stream info S", `Leader: [abc].*\s+Replica: [abc], current.*\s+State`)
	gone, err := c.Leader(t.Context(), "S", 1)
	check(t, err)
	rest := "[" + strings.Replace("abc", gone.Name, "", 1) + "]"
	run("stream cluster peer-remove S -f "+gone.Name, `Requested removal|not a member`)
	run("stream info S", `Leader: `+rest+`.*\s+Replica: `+rest+`, current.*\s+State`, `Messages: 1\n`)

	check(t, gone.Stop(rig.StopTimeout))
	r.url = c.Others(gone)[0].URL()
	run("server cluster peer-remove -f "+gone.Name, `^$|did not find`)
	run("server report jetstream 2", `Lag │\n.*\n(│ `+rest+` .*\n){2}╰`)
	run("kv get K key --raw", `^value`)
}
