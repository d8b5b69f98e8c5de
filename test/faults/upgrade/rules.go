//go:build linux

package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

const (
	ruleStream = "TOTALS"
	ruleExport = "pos.>=" + ruleStream
	rule       = "every=1s fields=total stats=sum"

	// Readings carry the first marker while there is no rule, and the second one afterwards.
	publicMarker  = "customer-before-the-rule"
	privateMarker = "customer-under-the-rule"
)

// reducing holds the state of the case "rules".
type reducing struct {
	old, now rig.Programs
	site     *rig.Site
	sold     int // readings with the private marker
	machines int // replacements of the edge
}

// runRules checks that no reading under a rule reaches the hub's disk, whichever end is old.
func runRules(ctx context.Context, old, now rig.Programs, dir string) error {
	r := &reducing{old: old, now: now, site: &rig.Site{Dir: dir, Programs: old}}
	if err := errors.Join(os.MkdirAll(dir, 0o755), r.site.Prepare()); err != nil {
		return err
	}
	defer r.site.Close()
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"old programs export readings", r.begin},
		{"a new hub sets a rule for the old edge", r.setRule},
		{"the hub refuses the old edge's readings", r.stall},
		{"the advice holds if the rule has another stream", r.retarget},
		{"the upgraded edge reduces them", r.upgradeEdge},
		{"neither end can be downgraded", r.downgrade},
		{"an old edge joins, and ignores the rule", func(ctx context.Context) error { return r.replace(ctx, old.Edge) }},
		{"the hub refuses its readings", r.stall},
		{"the upgraded edge reduces them", r.upgradeEdge},
		{"an old edge has no link after a new one has joined", r.downgradeJoined},
		{"a rule in the edge's file works with the old hub", r.ownRule},
	} {
		if err := errors.Join(step.run(ctx), r.searchHub()); err != nil {
			return withLogs(fmt.Errorf("%s: %w", step.name, err), r.site)
		}
		fmt.Println("upgrade:", step.name)
	}
	return runClusterRules(ctx, old.Hub, now.Hub, filepath.Join(dir, "cluster"))
}

func (r *reducing) begin(ctx context.Context) error {
	if err := r.site.StartHub(); err != nil {
		return err
	}
	if err := r.join(ctx, "invite", shopName, "--export", ruleExport); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, rig.Patience)
	defer cancel()
	return errors.Join(r.publish(publicMarker), r.site.WaitHub(ctx, ruleStream, 1))
}

// join makes an invitation with the hub's command args, redeems it, and starts the old edge.
func (r *reducing) join(ctx context.Context, args ...string) error {
	line, err := r.site.HubCommand(ctx, append(args, "--url", r.site.LinkAddr)...)
	if err != nil {
		return err
	}
	_, token, _ := strings.Cut(strings.TrimSpace(line), " join ")
	if _, err := r.site.EdgeCommand(ctx, "join", token); err != nil {
		return err
	}
	r.site.Programs.Edge = r.old.Edge
	return r.site.StartEdge()
}

// newMachine stops the edge, and gives it an empty store and further settings.
func (r *reducing) newMachine(program, settings string) error {
	s := r.site
	r.machines++
	s.Programs.Edge, s.EdgeStore = program, filepath.Join(s.Dir, fmt.Sprint("edge-store-", r.machines))
	return errors.Join(s.Edge.Stop(rig.StopTimeout), s.WriteEdgeConfig(settings))
}

func (r *reducing) replace(ctx context.Context, joiner string) error {
	return errors.Join(r.newMachine(joiner, ""), r.join(ctx, "edges", "replace", shopName))
}

func (r *reducing) setRule(ctx context.Context) error {
	s := r.site
	set := []string{"edges", "set", shopName, "--export", ruleExport, "--reduce", rule}
	s.Programs.Hub = r.now.Hub
	if _, err := s.HubCommand(ctx, set...); err == nil {
		return errors.New("the running old hub takes a rule from the new command")
	}
	if err := errors.Join(s.Hub.Stop(rig.StopTimeout), s.StartHub(), awaitOutput(ctx, "linked over", s.HubCommand, "edges", "show", shopName)); err != nil {
		return err
	}
	if _, err := s.HubCommand(ctx, set...); err == nil || !strings.Contains(err.Error(), "upgrade the edge, or add --force") {
		return errors.Join(errors.New("the hub does not ask for --force"), err)
	}
	_, err := s.HubCommand(ctx, append(set, "--force")...)
	return err
}

func (r *reducing) stall(ctx context.Context) error {
	const advice = "takes no readings: upgrade the edge"
	return errors.Join(r.sell(), awaitOutput(ctx, advice, r.site.EdgeCommand, "status"), awaitOutput(ctx, advice, r.site.HubCommand, "edges", "show", shopName))
}

// retarget takes the right to its former stream from the old edge for a while.
func (r *reducing) retarget(ctx context.Context) error {
	set := func(export string) error {
		_, err := r.site.HubCommand(ctx, "edges", "set", shopName, "--export", export, "--reduce", rule, "--force")
		return err
	}
	const advice = `_NEW" has a rule, so the hub takes no readings: upgrade the edge`
	return errors.Join(set(ruleExport+"_NEW"), awaitOutput(ctx, advice, r.site.EdgeCommand, "status"), set(ruleExport))
}

func (r *reducing) upgradeEdge(ctx context.Context) error {
	r.site.Programs.Edge = r.now.Edge
	if err := errors.Join(r.site.Edge.Stop(rig.StopTimeout), r.site.StartEdge()); err != nil {
		return err
	}
	return errors.Join(r.awaitTotal(ctx), r.sell(), r.awaitTotal(ctx))
}

func (r *reducing) downgrade(ctx context.Context) error {
	s := r.site
	s.Programs = r.old
	err := errors.Join(s.Edge.Stop(rig.StopTimeout), s.Hub.Stop(rig.StopTimeout), refused("edge", "a rule", s.StartEdge), refused("hub", "a rule", s.StartHub))
	if err != nil {
		return err
	}
	s.Programs = r.now
	return errors.Join(s.StartHub(), s.StartEdge(), r.sell(), r.awaitTotal(ctx))
}

// downgradeJoined starts the old edge on a store in which only the files of the join have the rule.
func (r *reducing) downgradeJoined(ctx context.Context) error {
	return errors.Join(r.replace(ctx, r.now.Edge), awaitOutput(ctx, "cannot read which hub", r.site.EdgeCommand, "status"))
}

// ownRule also shows that the old hub opens its store again once no plan has a rule.
func (r *reducing) ownRule(ctx context.Context) error {
	s := r.site
	if _, err := s.HubCommand(ctx, "edges", "set", shopName, "--export", ruleExport, "--reduce", "none", "--force"); err != nil {
		return err
	}
	settings := fmt.Sprintf("hub { urls: [%q], user: %s, password: %q, tls { pinned: %q } }\nexports: [{ subjects: \"pos.>\", to: %s, reduce: %q }]\n",
		"quic://"+s.LinkAddr, rig.EdgeUser, rig.EdgePassword, s.Pin, ruleStream, rule)
	s.Programs.Hub = r.old.Hub
	if err := errors.Join(r.newMachine(r.now.Edge, settings), s.Hub.Stop(rig.StopTimeout), s.StartHub(), s.StartEdge()); err != nil {
		return err
	}
	unreadable := `"` + privateMarker
	err := errors.Join(r.publish(unreadable), r.sell(), r.awaitTotal(ctx), awaitOutput(ctx, "its rule has a problem", s.HubCommand, "edges", "show", "rig-edge"))
	if shown, _ := s.HubCommand(ctx, "edges", "show", "rig-edge"); strings.Contains(shown, "/raw") {
		return fmt.Errorf("the old hub shows the readings as its own:\n%s", shown)
	}
	return errors.Join(err, s.Hub.Stop(rig.StopTimeout))
}

func (r *reducing) sell() error {
	r.sold++
	return r.publish(privateMarker)
}

func (r *reducing) publish(customer string) error {
	return withJetStream(r.site.EdgeURL(), func(js nats.JetStreamContext) error {
		_, err := js.Publish("pos.1", []byte(`{"total":1,"customer":"`+customer+`"}`))
		return err
	})
}

// awaitTotal waits until the hub's summaries count each private reading once.
func (r *reducing) awaitTotal(ctx context.Context) error {
	return withJetStream(r.site.HubURL(), func(js nats.JetStreamContext) error {
		next, total := uint64(1), 0
		return rig.Retry(ctx, func(context.Context) error {
			for ; ; next++ {
				m, err := js.GetMsg(ruleStream, next)
				if errors.Is(err, nats.ErrMsgNotFound) && total == r.sold {
					return nil
				}
				var summary struct{ Count int }
				if err == nil {
					err = json.Unmarshal(m.Data, &summary)
				}
				if err != nil {
					return fmt.Errorf("the summaries count %d of %d readings: %w", total, r.sold, err)
				}
				total += summary.Count
			}
		})
	})
}

func withClient(url string, fn func(*nats.Conn) error) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	return fn(nc)
}

func withJetStream(url string, fn func(nats.JetStreamContext) error) error {
	return withClient(url, func(nc *nats.Conn) error {
		js, err := nc.JetStream(nats.MaxWait(rig.Patience))
		if err != nil {
			return err
		}
		return fn(js)
	})
}

// searchHub searches the hub's store for the private marker. The public one proves that the search works.
func (r *reducing) searchHub() error {
	public := false
	err := filepath.WalkDir(r.site.HubStore, func(path string, d fs.DirEntry, err error) error {
		var data []byte
		if err == nil && d.Type().IsRegular() {
			data, err = os.ReadFile(path)
		}
		public = public || bytes.Contains(data, []byte(publicMarker))
		switch {
		case bytes.Contains(data, []byte(privateMarker)):
			return fmt.Errorf("a reading has reached %s", path)
		case errors.Is(err, fs.ErrNotExist): // the hub is running
			return nil
		}
		return err
	})
	if err == nil && !public {
		err = errors.New("the search does not find the reading from before the rule")
	}
	return err
}

// runClusterRules checks that a cluster takes a rule only when all nodes are new, and that no node can
// then be downgraded.
func runClusterRules(ctx context.Context, oldHub, newHub, dir string) error {
	c, err := rig.NewCluster(dir, oldHub)
	if err := errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
		return err
	}
	defer c.Close()
	first, last := c.Nodes[0], c.Nodes[len(c.Nodes)-1]
	first.More = "edges { listen: \"127.0.0.1:-1\" }\n"
	if err := errors.Join(c.Start(c.Nodes...), c.CreateStream(ctx, arrived, "device.>")); err != nil {
		return err
	}
	c.Program = newHub
	for _, n := range c.Nodes {
		if err := errors.Join(n.Stop(rig.StopTimeout), c.Start(n)); err != nil {
			return err
		}
		var taken bool
		err := rig.Retry(ctx, func(ctx context.Context) error {
			_, err := rig.Output(ctx, newHub, "invite", shopName, "--export", ruleExport, "--reduce", rule, "-c", c.Config(first))
			taken = err == nil
			if err != nil && n != last && strings.Contains(err.Error(), "upgrade or remove") {
				return nil
			}
			return err
		})
		if err != nil || taken != (n == last) {
			return errors.Join(fmt.Errorf("after the upgrade of node %s, the cluster takes a rule: %v", n.Name, taken), err)
		}
	}
	fmt.Println("upgrade: a cluster takes a rule once all nodes are new")
	c.Program = oldHub
	return errors.Join(first.Stop(rig.StopTimeout), refused("node", "a rule", func() error { return c.Start(first) }))
}
