package node

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"petiole/internal/config"
	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/mqtt"
	"petiole/internal/nats/broker"
	"petiole/node/bridge"
	"petiole/node/ops/admin"
)

// mqttService holds the parts that serve MQTT.
type mqttService struct {
	server   *mqtt.Server
	sessions mqttsession.Service
	retained mqtt.RetainedStore
	loans    *mqttLoans
	bridges  *bridge.Set
	wills    chan struct{} // is closed when the stored wills may be published
}

// holdWills is how long a start delays the stored wills for a link that is not up.
const holdWills = 10 * time.Second

// releaseWills lets the stored wills be published as soon as they can cross the link. It does not block.
func (n *Node) releaseWills() {
	if n.mqtt == nil {
		return
	}
	link := n.uplink.Load()
	if link == nil || link.AwaitInterest == nil {
		close(n.mqtt.wills)
		return
	}
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), holdWills)
		defer cancel()
		link.AwaitInterest(ctx)
		close(n.mqtt.wills)
	}()
}

// stopAcknowledging is called at a stop, before the link and the leaf nodes close.
func (n *Node) stopAcknowledging() {
	if n.mqtt != nil {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		n.mqtt.server.StopAccepting(ctx)
	}
}

// sendWills publishes the wills of the connected clients at a stop, before link closes.
func (n *Node) sendWills(link *Link) {
	if link.Flush != nil && n.mqtt != nil {
		ctx, cancel := context.WithTimeout(context.Background(), linkTimeout)
		defer cancel()
		if n.mqtt.server.Leave(ctx) {
			link.Flush(ctx)
		}
	}
}

// MQTTRelay reaches the sessions and retained messages of a cluster, whichever node leads them.
type MQTTRelay interface {
	mqttsession.Service
	mqtt.RetainedStore
	bridge.Cluster
	// ServeBridges sets the function that describes this node's bridges to the others.
	ServeBridges(describe func() []fleet.Bridge)
	// Serve makes the node serve MQTT. A later call changes the settings.
	Serve(o mqttsession.Options, maxRetained int64, replicas int)
	// Settle is [mqtt.Options.Settle].
	Settle(ctx context.Context, account string, persistent bool)
	// Totals counts the persistent sessions and queued messages of the whole cluster.
	Totals(ctx context.Context) (sessions int, queued uint64, err error)
}

// startMQTT makes the broker serve MQTT, if that is configured. The exported streams must exist,
// because stored wills may be published at once.
func (n *Node) startMQTT(c *config.MQTT) {
	if c == nil {
		return
	}
	loans := openMQTTLoans(n.Engine.Meta(), n.Log, n.journal)
	server := mqtt.New(n.Broker, n.mqttOptions(c, loans))
	var retained mqtt.RetainedStore = n.Engine
	if n.cluster != nil {
		retained = n.cluster.MQTT()
	}
	server.UseRetained(retained)
	m := &mqttService{server: server, retained: retained, loans: loans, wills: make(chan struct{})}
	n.watchGrants()
	m.sessions = n.limitMQTT(c, m)
	m.bridges = n.newBridges(m)
	n.mqtt = m
	server.UseSessions(m.sessions)
}

func (n *Node) newBridges(m *mqttService) *bridge.Set {
	host := bridge.Host{
		Broker:       n.Broker,
		Sessions:     n.Engine.BridgeSessions,
		Remove:       m.sessions.Remove,
		ReadRetained: m.retained.ReadRetained,
		Record:       n.RecordEvent,
		Acks:         n.acks,
		Log:          n.Log,
	}
	if n.cluster != nil {
		host.Cluster = n.cluster.MQTT()
	}
	return bridge.NewSet(host)
}

// applyBridges runs the bridges of the present configuration. The caller holds n.changing.
func (n *Node) applyBridges() {
	if n.mqtt != nil {
		n.mqtt.bridges.Apply(n.Config().Bridges())
	}
	if n.cluster != nil && n.Engine != nil { // not earlier, or another node would take a bridge for removed
		n.cluster.MQTT().ServeBridges(n.Bridges)
	}
}

// Bridges describes the node's bridges. It does not wait.
func (n *Node) Bridges() []fleet.Bridge {
	if n.mqtt == nil {
		return nil
	}
	return n.mqtt.bridges.Describe()
}

// UnreadableFilters returns the filters of a bridge's `out` that its user may not read.
func (n *Node) UnreadableFilters(bridge string) []string {
	if n.mqtt == nil {
		return nil
	}
	return n.mqtt.bridges.Unreadable(bridge)
}

func (n *Node) stopBridges() {
	if n.mqtt != nil {
		n.mqtt.bridges.Stop()
	}
}

// Retained returns the retained messages, or nil if MQTT is off.
func (n *Node) Retained() mqtt.RetainedStore {
	if n.mqtt == nil {
		return nil
	}
	return n.mqtt.retained
}

// reloadMQTT applies changed limits.
func (n *Node) reloadMQTT(c *config.MQTT) {
	if n.mqtt != nil {
		n.mqtt.server.Reload(n.mqttOptions(c, n.mqtt.loans))
		n.limitMQTT(c, n.mqtt)
	}
}

func (n *Node) mqttOptions(c *config.MQTT, loans *mqttLoans) mqtt.Options {
	o := mqtt.Options{
		AckWait: c.AckWait, MaxAckPending: c.MaxAckPending, ReceiveMaximum: c.ReceiveMaximum, MaxTopicAliases: c.MaxTopicAliases,
		MaxKeepAlive: c.MaxKeepAlive, Timeout: c.Timeout, SessionExpiry: c.SessionExpiry, RejectQoS2: c.RejectQoS2, DowngradeQoS2: c.DowngradeQoS2,
		Version: "petiole version " + Version, Links: cmp.Or[mqtt.Links](n.hooks.Links, n.Names),
		Lost: n.journal.loseMQTT, Unstored: n.noteUnstored, Unsure: func() { n.journal.doubtMQTT("route") }, Lent: loans.add, Grants: mqttGrants{n.operator}, Log: n.Log,
		Abandoned: n.noteAbandoned,
	}
	if n.cluster != nil {
		o.Settle = n.cluster.MQTT().Settle
	}
	return o
}

// limitMQTT passes the limits on stored data to the engine, and returns the session service.
func (n *Node) limitMQTT(c *config.MQTT, m *mqttService) mqttsession.Service {
	o := m.server.SessionOptions(mqttsession.Limits{MaxSessions: c.MaxSessions, MaxQueued: c.MaxQueued, MaxStore: c.MaxQueueStore})
	o.HoldWills = m.wills
	if n.cluster != nil {
		n.cluster.MQTT().Serve(o, c.MaxRetainedStore, c.Replicas)
		return n.cluster.MQTT()
	}
	n.Engine.SetMaxRetained(c.MaxRetainedStore)
	return n.Engine.ServeSessions(o)
}

const dropQueueFull = string(mqtt.DropQueueFull)

// stalledFor is how long the status shows [admin.MQTT.Stalled], LockedOut and SharedID. Clients pause less between their attempts.
const stalledFor = 5 * time.Minute

// recentRefusal returns r for the status, or nil after stalledFor.
func recentRefusal(r mqtt.Refusal) *admin.MQTTRefusal {
	if time.Since(r.Time) >= stalledFor {
		return nil
	}
	r.Account = displayAccount(r.Account)
	return new(admin.MQTTRefusal(r))
}

// mqttTotals returns the counters of MQTT, or nil if it is off. Its cost does not grow with the number
// of sessions.
func (n *Node) mqttTotals() *admin.MQTT {
	if n.mqtt == nil {
		return nil
	}
	st := n.mqtt.server.Stats()
	doc := &admin.MQTT{
		URL: n.Broker.URL(broker.ConnMQTT), Connections: st.Connections, Held: st.Held, Refused: st.Refused,
		Dropped: map[string]uint64{dropQueueFull: 0}, Loss: n.MQTTLoss(), Bridges: n.Bridges(),
	}
	for cause, count := range st.Dropped {
		doc.Dropped[string(cause)] = count
	}
	if last := admin.MQTTRefusal(st.LastRefusal); !last.Time.IsZero() {
		last.Account = displayAccount(last.Account)
		doc.LastRefusal = &last
	}
	doc.Stalled, doc.LockedOut, doc.SharedID = recentRefusal(st.Stalled), recentRefusal(st.LockedOut), recentRefusal(st.SharedID)
	doc.Dropped[string(mqtt.DropRejected)] += n.Engine.Unretained()
	for _, queue := range n.Engine.SessionStats() {
		doc.Sessions += queue.Sessions
		doc.Queued += queue.Messages
		doc.Dropped[dropQueueFull] += queue.Dropped
	}
	for _, account := range n.Engine.Accounts() {
		if retained, ok := n.Engine.StreamOf(account, api.MQTTRetained); ok {
			doc.Retained += retained.State().Msgs
		}
	}
	return doc
}

// longestQueues is the number of sessions that a status names.
const longestQueues = 3

// describeMQTT returns the part of the status about MQTT, or nil if it is off.
func (n *Node) describeMQTT() *admin.MQTT {
	doc := n.mqttTotals()
	if doc == nil {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), surveyTimeout)
	defer cancel()
	queued := doc.Queued
	if n.cluster != nil {
		if sessions, all, err := n.cluster.MQTT().Totals(ctx); err == nil {
			doc.Cluster, queued = &admin.MQTTTotals{Sessions: sessions, Queued: all}, all
		}
	}
	if queued == 0 {
		return doc
	}
	list, _ := n.listSessions(ctx, "") // the status reports an unavailable queue among the streams
	list = slices.DeleteFunc(list, func(s admin.Session) bool { return s.Queued == 0 })
	doc.Longest = list[:min(len(list), longestQueues)]
	return doc
}

// listSessions lists the persistent sessions of one account, or of all if account is empty. The longest
// queue comes first. With an error it still returns the sessions of the other accounts.
func (n *Node) listSessions(ctx context.Context, account string) ([]admin.Session, error) {
	accounts := []string{account}
	if account == "" {
		accounts = slices.Sorted(slices.Values(n.Engine.Accounts()))
	}
	list := []admin.Session{}
	var errs []error
	for _, account := range accounts {
		sessions, err := n.mqtt.sessions.List(ctx, account)
		if err != nil {
			errs = append(errs, fmt.Errorf("account %s: %w", account, err))
		}
		for _, s := range sessions {
			list = append(list, admin.Session{
				Account: displayAccount(account), ClientID: s.ClientID, User: s.Owner, Connected: s.Connected,
				Subscriptions: s.Subscriptions, Queued: s.Queued, InFlight: s.InFlight, ExpiresIn: s.ExpiresIn,
			})
		}
	}
	slices.SortStableFunc(list, func(a, b admin.Session) int { return cmp.Compare(b.Queued, a.Queued) })
	return list, errors.Join(errs...)
}

// sessionCommand runs [admin.SessionsCommand] or [admin.RemoveSessionCommand].
func (n *Node) sessionCommand(ctx context.Context, name string, request []byte) (any, error) {
	var q admin.SessionRequest
	if err := json.Unmarshal(request, &q); err != nil {
		return nil, Exit(ExitUsage, err)
	}
	switch {
	case n.mqtt == nil:
		return nil, Exit(ExitConfig, errors.New("MQTT is off: add `mqtt { port: 1883 }` to the configuration, and restart"))
	case q.Account != "" && !n.Engine.Serves(q.Account):
		return nil, Exit(ExitUsage, fmt.Errorf("there is no account %q with JetStream", q.Account))
	case name == admin.SessionsCommand:
		list, err := n.listSessions(ctx, q.Account)
		return list, Exit(ExitUnavailable, err)
	}
	account := cmp.Or(q.Account, broker.GlobalAccount)
	switch err := n.mqtt.sessions.Remove(ctx, account, q.ClientID); {
	case errors.Is(err, mqttsession.ErrNotFound):
		return nil, Exit(ExitUsage, fmt.Errorf("account %s has no session %q; `mqtt sessions` lists them, and --account selects another account", account, q.ClientID))
	case err != nil:
		return nil, Exit(ExitUnavailable, err)
	}
	n.mqtt.server.Forget(account, q.ClientID)
	n.Log.Info("an operator has removed an MQTT session", "account", account, "mqtt_client", q.ClientID)
	return struct{}{}, nil
}
