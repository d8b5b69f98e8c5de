//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

// runNames keeps a released edge while its hub is upgraded, stalls, moves, and meets a copy of its key.
func runNames(ctx context.Context, s setup) error {
	p := &invited{old: s.old.Programs, now: s.now, site: &rig.Site{Dir: s.dir, Programs: s.old.Programs}, published: map[string]uint64{"SALES": 0}}
	port, err := rig.FreeUDPPort()
	if err := errors.Join(err, os.MkdirAll(s.dir, 0o755), p.site.Prepare()); err != nil {
		return err
	}
	defer p.site.Close()
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"an old edge joins an old hub", p.join},
		{"the hub is upgraded", func(context.Context) error { return p.switchTo(rig.Programs{Edge: p.old.Edge, Hub: p.now.Hub}) }},
		{"it advertises its next address", func(ctx context.Context) error { return p.advertise(ctx, rig.Addr(port)) }},
		{"it stalls", p.stall},
		{"it moves", func(context.Context) error { return p.move(rig.Addr(port)) }},
		{"a copy of the edge joins as another shop", func(ctx context.Context) error { return p.copyKey(ctx, s.old.version) }},
	} {
		err := step.run(ctx)
		if err == nil {
			err = p.export(ctx)
		}
		if err != nil {
			return withLogs(fmt.Errorf("%s: %w", step.name, err), p.site)
		}
		fmt.Println("upgrade:", step.name)
	}
	return nil
}

func (p *invited) editHub(old, next string) error {
	file := filepath.Join(p.site.Dir, "hub.conf")
	text, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	return os.WriteFile(file, []byte(strings.ReplaceAll(string(text), old, next)), 0o600)
}

func (p *invited) advertise(ctx context.Context, next string) error {
	s := p.site
	if err := errors.Join(p.editHub("edges {", fmt.Sprintf("edges {\n  advertise: [%q, %q]", s.LinkAddr, next)), s.Hub.Signal(syscall.SIGHUP)); err != nil {
		return err
	}
	return awaitOutput(ctx, next, s.EdgeCommand, "status", "--json")
}

// stall freezes the hub while a message waits. The edge takes it for a cluster, and looks for another node.
func (p *invited) stall(ctx context.Context) error {
	if err := p.site.Hub.Halt(); err != nil {
		return err
	}
	thawed := make(chan error, 1)
	time.AfterFunc(3*time.Second, func() { thawed <- p.site.Hub.Signal(syscall.SIGCONT) })
	return errors.Join(p.export(ctx), <-thawed)
}

func (p *invited) move(next string) error {
	s := p.site
	err := errors.Join(s.Edge.Stop(rig.StopTimeout), s.Hub.Stop(rig.StopTimeout), p.editHub(s.LinkAddr, next), s.StartHub(), s.StartEdge())
	s.LinkAddr = next
	return err
}

// copyKey lets another store join with the edge's key. The hub must refuse the original until it joins
// again, unless its release takes no plans.
func (p *invited) copyKey(ctx context.Context, v version) error {
	s, other := p.site, filepath.Join(p.site.Dir, "copy")
	key, err := os.ReadFile(filepath.Join(s.EdgeStore, "device.nk"))
	if err := errors.Join(err, os.Mkdir(other, 0o700), os.WriteFile(filepath.Join(other, "device.nk"), key, 0o600)); err != nil {
		return err
	}
	join := func(name, store string) error {
		line, err := s.HubCommand(ctx, "invite", name, "--export", "SALES.>=SALES", "--url", s.LinkAddr)
		if _, token, _ := strings.Cut(strings.TrimSpace(line), " join "); err == nil {
			_, err = rig.Output(ctx, s.Programs.Edge, "join", token, "-sd", store)
		}
		return err
	}
	if err := errors.Join(s.Edge.Stop(rig.StopTimeout), join("store-2", other), s.StartEdge()); err != nil {
		return err
	}
	if v < v03 {
		return awaitOutput(ctx, "another name than its key", func(context.Context, ...string) (string, error) { return s.Hub.Log(1 << 20), nil })
	}
	if err := awaitOutput(ctx, `the hub knows its key as "store-2"`, s.EdgeCommand, "status"); err != nil {
		return err
	}
	return join(shopName, s.EdgeStore)
}
