package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/meta"
	"petiole/hub/cluster/routes"
	"petiole/hub/host/member"
	"petiole/internal/base/health"
	"petiole/internal/jetstream/api"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
	"petiole/node/ops/admin"
)

const (
	north, south, east = "north", "south", "east"
	gatewayPort        = ":7222"
	moveLine           = "move between clusters has taken a step"
)

// regions is a world of several clusters, between which streams move.
type regions struct {
	*world
	sales *ledger
	trap  atomic.Pointer[func(step string)] // runs after each step of a move, on the goroutine that took it

	eventsMu sync.Mutex
	events   health.List
}

// acrossRegions runs script on clusters with these numbers of nodes. North has the stream SALES with a consumer.
func acrossRegions(t *testing.T, p plan, sizes []int, script func(*regions)) {
	r := new(regions)
	for i, n := range sizes {
		p.clusters = append(p.clusters, slices.Repeat([]string{[]string{north, south, east}[i]}, n)...)
	}
	p.seed, p.nodes, p.regions = p.seed+*flagFirst, len(p.clusters), r
	simulate(t, p, func(w *world) {
		r.world = w
		r.awaitWell()
		r.sales = r.addLedger("SALES", object{"num_replicas": min(sizes[0], sizes[1])})
		script(r)
	})
}

// join gives a node its gateway.
func (r *regions) join(p *process, o *member.Options) {
	o.Gateway, o.Cluster.Tags = &gateway.Options{Listen: gatewayPort, Confirmations: p.w.mqtt}, []string{"region:" + p.cluster}
	for _, name := range slices.Compact(slices.Clone(p.w.clusters)) {
		remote := gateway.Remote{Name: name}
		for _, m := range p.w.in(name) {
			remote.Routes = append(remote.Routes, routes.Route{Addr: m.name + gatewayPort})
		}
		o.Gateway.Remotes = append(o.Gateway.Remotes, remote)
	}
	o.RecordEvent = func(c health.Condition) {
		r.eventsMu.Lock()
		defer r.eventsMu.Unlock()
		r.events.Add(c)
	}
}

// in returns the machines of a cluster.
func (w *world) in(cluster string) []*machine {
	return slices.DeleteFunc(slices.Clone(w.machines), func(m *machine) bool { return m.cluster != cluster })
}

// recorded returns the events of all nodes.
func (r *regions) recorded() health.List {
	r.eventsMu.Lock()
	defer r.eventsMu.Unlock()
	return slices.Clone(r.events)
}

func (r *regions) stepLogged(line string) {
	if trap := r.trap.Load(); trap != nil {
		_, step, _ := strings.Cut(strings.TrimSpace(line), " step=")
		(*trap)(step)
	}
}

// after runs fault once, right after a step. The result waits for that.
func (r *regions) after(step string, fault func()) (wait func()) {
	var fired, done atomic.Bool
	r.trap.Store(new(func(taken string) {
		if taken == step && !fired.Swap(true) {
			fault()
			done.Store(true)
		}
	}))
	return func() { r.until("the step "+step, done.Load) }
}

func (r *regions) until(what string, holds func() bool) {
	r.await(what, func(*client) error {
		if !holds() {
			return errors.New("not yet")
		}
		return nil
	})
}

func (r *regions) cut(from, to string) {
	r.logf("FAULT cut from %s to %s", from, to)
	for _, a := range r.in(from) {
		for _, b := range r.in(to) {
			r.net.Cut(a.name, b.name)
		}
	}
}

func (r *regions) cutBoth() {
	r.cut(north, south)
	r.cut(south, north)
}

// clientIn returns a client that keeps to the machines, and outwaits a cluster's queues. The caller closes it.
func (r *regions) clientIn(machines ...*machine) *client {
	c := r.newClient()
	c.machines, c.timeout = machines, 8*time.Second
	return c
}

// call makes one request in a cluster.
func (r *regions) call(cluster, subject string, body object, out any) error {
	c := r.clientIn(r.in(cluster)...)
	defer c.close()
	return c.call(subject, body, out)
}

func placed(config object, cluster string) object {
	config = maps.Clone(config)
	config["placement"] = object{"cluster": cluster}
	return config
}

func (r *regions) addStream(config object) {
	r.must("create a stream", r.call(north, fmt.Sprint("STREAM.CREATE.", config["name"]), config, nil))
}

// addLedger creates a stream in north, with a publisher and a durable consumer.
func (r *regions) addLedger(name string, settings object) *ledger {
	l := r.newLedger(name, settings)
	r.addStream(l.config)
	config := object{"durable_name": "C", "ack_policy": "explicit", "ack_wait": 3 * time.Second}
	r.must("create a consumer", r.call(north, "CONSUMER.CREATE."+name+".C", object{"stream_name": name, "config": config}, nil))
	l.durable, r.jobs = true, append(r.jobs, job{40 * time.Millisecond, l.publish}, job{40 * time.Millisecond, l.consume}, job{100 * time.Millisecond, l.inspect})
	r.await("publishing", l.publish)
	return l
}

// edit asks for a stream's move.
func (r *regions) edit(config object, to string) error {
	return r.call(north, fmt.Sprint("STREAM.UPDATE.", config["name"]), placed(config, to), nil)
}

// refused checks an error's code and text.
func (r *regions) refused(what string, err error, want *api.Error, text string) {
	if !errors.Is(err, want) || !strings.Contains(err.Error(), text) {
		r.violate("%s: got %v, want %d with %q", what, err, want.ErrCode, text)
	}
	r.stopIfViolated()
}

func keyOf(stream string) accounts.StreamID {
	return accounts.StreamID{Account: broker.GlobalAccount, Name: stream}
}

// serving lists the clusters in which a node serves a stream.
func (r *regions) serving(stream string) (clusters []string) {
	for _, m := range r.machines {
		if m.proc != nil && !m.proc.dead.Load() {
			if s, ok := m.proc.engine.Stream(stream); ok && s.Leading() {
				clusters = append(clusters, m.cluster)
			}
		}
	}
	return slices.Compact(clusters)
}

// watch checks for a while that at most this many clusters serve SALES.
func (r *regions) watch(d time.Duration, most int) {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		if list := r.serving("SALES"); len(list) > most {
			r.violate("SALES is served in %v", list)
		}
	}
	r.stopIfViolated()
}

func (m *machine) status() admin.Replication { return m.proc.node.Cluster.Status(context.Background()) }

// awaitTrouble waits until a cluster's status has a problem.
func (r *regions) awaitTrouble(cluster string, code health.Code, text string) {
	r.until(fmt.Sprintf("%s with %q", code, text), func() bool {
		return slices.ContainsFunc(r.in(cluster)[0].status().Troubles, func(t admin.Trouble) bool { return t.Code == code && strings.Contains(t.Text, text) })
	})
}

// awaitWell waits until all nodes are connected, and none reports a problem.
func (r *regions) awaitWell() {
	r.await("healthy clusters", func(*client) error {
		for _, m := range r.machines {
			n, st := m.proc.node, m.status()
			if g := n.Gateway.Status(); n.Cluster.Health() != nil || len(st.Members) < len(r.in(m.cluster)) || len(st.Troubles)+len(g.Troubles)+len(g.Missing) > 0 {
				return fmt.Errorf("%s: %v %v %v %v", m.name, n.Cluster.Health(), st.Troubles, g.Troubles, g.Missing)
			}
		}
		return nil
	})
}

// awaitHome waits until a stream's move is over everywhere, and only one cluster has anything of it.
func (r *regions) awaitHome(stream, home string) {
	k := keyOf(stream)
	r.await(stream+" in "+home, func(*client) error {
		for _, m := range r.machines {
			n := m.proc.node.Cluster
			switch mv, s := n.State().Move(k), n.State().Stream(k.Account, k.Name); {
			case mv != nil && mv.Phase != meta.Over:
				return fmt.Errorf("%s: the move is %s", m.name, mv.Phase)
			case m.cluster == home && (s == nil || s.Pending || !s.Settled), m.cluster != home && (s != nil || n.CopyOf(k) != nil):
				return fmt.Errorf("%s lists %+v, and has %+v after %+v", m.name, s, n.CopyOf(k), mv)
			}
		}
		return nil
	})
	r.awaitWell()
}

// audit compares the streams, which are in home, with what the clients have observed.
func (r *regions) audit(home string) {
	for _, l := range r.ledgers {
		r.awaitHome(l.name, home)
		r.await("publishing to "+l.name, l.publish)
		r.await("the consumer of "+l.name, l.drain)
		r.await("equal replicas of "+l.name, func(*client) error { return r.compareAt(r.in(home)[0], l.name, l.config["num_replicas"].(int)) })
		l.audit(r.read(l.name), &r.audited)
	}
	r.stopIfViolated()
}
