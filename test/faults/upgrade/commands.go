//go:build linux

package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"petiole/test/faults/rig"
)

// oldScript has commands as an operator's script may have them, harms and mistakes included. Each
// begins with the first release that knows it.
var oldScript = []struct {
	since version
	args  string
}{
	{v02, "invite shop --count 3 --export pos.>=SALES --prefix s-{n} --origin"},
	{v02, "invite köln.hbf --export pos.>=SALE --export iotgateway=KEP --prefix {name}"},
	{v02, "invite depot --streams DEPOT_*,{x}"},
	{v02, "invite nothing"},
	{v03, "edges set shop-* --export pos.>=SALE --keep 168h"},
	{v03, "edges set shop-1 --export pos.sale=SALES"},
	{v03, "edges set shop-2 --down cmd.> --import KV_K:{name}.> --manage"},
	{v03, "edges set shop-2 --remove --up none"},
	{v03, "edges set " + shopName + " --export iotgateway=KEP"},
	{v04, "edges set shop-3 --export t.>=T --reduce every=1h --expect 1h --monthly 1GiB"},
	{v05, "edges set shop-3 --export u.>=U --duplicate-window 48h"},
	{v05, "edges set shop-2 --import CMD --deliver --protect"},
	{v02, "edges replace " + shopName + " --export other.>=OTHER"},
}

// outcome is what a script sees of a command.
type outcome struct {
	exit int
	json any
}

// runCommands gives a release's hub and this checkout's the same commands, and compares what a script sees.
// It then upgrades the first, whose registry must become a fleet file.
func runCommands(ctx context.Context, s setup) error {
	var sites []*invited
	var outcomes [][]outcome
	for i, hub := range []string{s.old.Hub, s.now.Hub} {
		site := &rig.Site{Dir: filepath.Join(s.dir, fmt.Sprint(i)), Programs: rig.Programs{Edge: s.old.Edge, Hub: hub}}
		p := &invited{site: site, published: map[string]uint64{"SALES": 0}}
		defer site.Close()
		if err := errors.Join(os.MkdirAll(site.Dir, 0o755), site.Prepare(), p.join(ctx), p.export(ctx)); err != nil {
			return err
		}
		sites, outcomes = append(sites, p), append(outcomes, runOldScript(ctx, site, s.old.version))
	}
	for i, old := range outcomes[0] {
		if now := outcomes[1][i]; old.exit != now.exit || !keepsFields(old.json, now.json) {
			return fmt.Errorf("hub %s: %v gives %v, and this checkout %v", oldScript[i].args, s.old.version, old, now)
		}
	}
	p, upgraded := sites[0], sites[1].site.Programs
	if s.old.version < v04 {
		return errors.Join(p.switchTo(upgraded), checkFleetFile(ctx, p.site, s.old.version))
	}
	before, err := firstRowID(ctx, p.site, "before")
	if err := errors.Join(err, p.switchTo(upgraded)); err != nil {
		return err
	}
	if after, err := firstRowID(ctx, p.site, "after"); after != before {
		return errors.Join(err, fmt.Errorf("the ID of a row was %q, and is now %q", before, after))
	}
	return checkFleetFile(ctx, p.site, s.old.version)
}

func runOldScript(ctx context.Context, site *rig.Site, v version) []outcome {
	outcomes := make([]outcome, len(oldScript))
	for i, c := range oldScript {
		if c.since > v {
			continue
		}
		out, err := site.HubCommand(ctx, append(strings.Fields(c.args), "--json")...)
		if failed, ok := errors.AsType[*exec.ExitError](err); ok {
			outcomes[i].exit = failed.ExitCode()
		}
		if json.Unmarshal([]byte(out), &outcomes[i].json) != nil {
			outcomes[i].json = out
		}
	}
	return outcomes
}

// keepsFields reports whether a document still has all of an old one. Secrets, times, addresses and
// texts for people need only keep their type.
func keepsFields(old, now any) bool {
	if reflect.TypeOf(old) != reflect.TypeOf(now) {
		return false
	}
	switch old := old.(type) {
	case map[string]any:
		fields, _ := now.(map[string]any)
		for key, value := range old {
			varies := slices.Contains([]string{"token", "expires", "time", "urls", "warnings", "notes", "changes"}, key)
			if reflect.TypeOf(value) != reflect.TypeOf(fields[key]) || !varies && !keepsFields(value, fields[key]) {
				return false
			}
		}
		return true
	case []any:
		items, _ := now.([]any)
		return slices.EqualFunc(old, items, keepsFields)
	}
	return old == now
}

// firstRowID gives SALES a new sink, and returns the ID of its first row.
func firstRowID(ctx context.Context, site *rig.Site, name string) (string, error) {
	dir := filepath.Join(site.Dir, name)
	path := filepath.Join(site.Dir, "hub.conf")
	conf, err := os.ReadFile(path)
	conf, _, _ = bytes.Cut(conf, []byte("sinks:"))
	conf = fmt.Appendf(conf, `sinks: [{ name: %s, stream: SALES, directory: %q, every: "1s" }]`, name, dir)
	if err := errors.Join(err, os.Mkdir(dir, 0o755), os.WriteFile(path, conf, 0o600), site.Hub.Stop(rig.StopTimeout), site.StartHub()); err != nil {
		return "", err
	}
	var row struct{ ID string }
	err = rig.Retry(ctx, func(context.Context) error {
		names, _ := filepath.Glob(filepath.Join(dir, "*", "*.jsonl.gz"))
		packed, err := os.ReadFile(cmp.Or(names...))
		if err != nil {
			return err
		}
		lines, err := gzip.NewReader(bytes.NewReader(packed))
		if err != nil {
			return err
		}
		return json.NewDecoder(lines).Decode(&row)
	})
	return row.ID, err
}

// checkFleetFile starts a file from an old registry. The old edge must get no setting that it would reject.
func checkFleetFile(ctx context.Context, site *rig.Site, v version) error {
	use := func(command, text string) (string, error) {
		path, err := rig.WriteFile(site.Dir, "fleet.conf", text)
		if err != nil {
			return "", err
		}
		return site.HubCommand(ctx, "fleet", command, path)
	}
	if err := awaitOutput(ctx, "linked over", site.HubCommand, "edges", "show", shopName); err != nil {
		return err
	}
	shown, err := site.HubCommand(ctx, "fleet", "show")
	if diff, failed := use("diff", shown); err != nil || failed != nil || diff != "" {
		return errors.Join(err, failed, fmt.Errorf("the diff of\n%s is\n%s", shown, diff))
	}
	_, err = site.HubCommand(ctx, "edges", "set", shopName, "--import", "KV_K", "--protect", "--force")
	if v >= v05 {
		return err
	}
	if !strings.Contains(fmt.Sprint(err), "upgrade it") {
		return errors.Join(errors.New("--protect is not refused for an old edge"), err)
	}
	out, err := use("apply", fmt.Sprintf(`groups: [{ edges: [%q], exports: [{ subjects: ["SALES.>", "other.>"], to: SALES, duplicate_window: "2d" }] }]`, shopName))
	if !strings.Contains(out, "skipped "+shopName) {
		return errors.Join(fmt.Errorf("apply does not skip an old edge:\n%s", out), err)
	}
	return err
}

// checkNewCommands demands that a new node refuses what 0.4 would drop, but only while the cluster has such a node.
func checkNewCommands(ctx context.Context, c *rig.Cluster, n *rig.Node, mixed bool) error {
	file, err := rig.WriteFile(c.Dir, "fleet.conf", "groups: [{ edges: [none], exports: [A] }]")
	for _, args := range [][]string{
		{"invite", "a", "--import", "CMD", "--deliver"},
		{"invite", "b", "--export", "b.>=B", "--expect", "1h Mon-Sat"},
		{"edges", "pause", "*"},
		{"fleet", "apply", file},
		{"fleet", "undo"},
	} {
		err = errors.Join(err, rig.Retry(ctx, func(ctx context.Context) error {
			_, err := rig.Output(ctx, c.Program, append(args, "-c", c.Config(n))...)
			if !mixed {
				return err
			}
			if !strings.Contains(fmt.Sprint(err), "upgrade or remove") {
				return errors.Join(fmt.Errorf("%q is not refused beside an old node", args), err)
			}
			return nil
		}))
	}
	return err
}
