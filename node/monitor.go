package node

import (
	"errors"
	"strings"

	"petiole/internal/config"
	"petiole/node/ops/monitor"
	"petiole/sync/link"
)

// startMonitor replaces the monitor, which answers the system account's requests, with one that
// uses cfg. It starts none if cfg has no system account.
func (n *Node) startMonitor(cfg *config.Config) {
	if old := n.monitor.Swap(nil); old != nil {
		old.Close()
	}
	if cfg.SystemAccount == "" {
		return
	}
	m, err := monitor.Start(monitor.Options{ServerParts: n.source(), Account: cfg.SystemAccount, Log: n.Log, Reload: n.reloadForSystem})
	if err != nil { // cannot normally happen, because the configuration has been validated
		n.Log.Error("the system account is not served", "error", err)
		return
	}
	n.monitor.Store(m)
}

// source returns the data source for nats-server's monitoring documents, such as varz.
func (n *Node) source() monitor.ServerParts {
	src := monitor.ServerParts{
		Broker: n.Broker, Engine: n.Engine, HTTP: n.describeHTTP,
		Cluster: n.cluster, Edges: func() monitor.Edges { return n.Edges() }, Leafs: n.leafs, LeafConfig: n.leafVarz,
		JetStream: func() monitor.JetStreamConfig {
			c := n.Config().JetStream
			return monitor.JetStreamConfig{
				MaxMemory: c.MaxMemory, MaxStore: c.MaxStore, StoreDir: n.storeDir(), Sync: c.SyncInterval, Always: c.SyncInterval == 0, Strict: true,
				Domain: c.Domain,
			}
		},
	}
	src.MQTT = func() monitor.MQTTConfig {
		c := n.Config().MQTT
		return monitor.MQTTConfig{AckWait: c.AckWait, MaxAckPending: c.MaxAckPending}
	}
	if n.operator != nil {
		src.Claims = &n.operator.claims
	}
	return src
}

// ObserveEdge announces in the system account that an edge has connected or left.
func (n *Node) ObserveEdge(c *link.Connection) {
	if m := n.monitor.Load(); m != nil {
		m.ObserveEdge(c)
	}
}

// reloadForSystem reloads the configuration for a user of the system account. The error has no secrets.
func (n *Node) reloadForSystem() error {
	if err := n.ReloadFile(); err != nil {
		return errors.New(strings.Join(ErrorLines(err), "\n"))
	}
	return nil
}
