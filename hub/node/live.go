package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"

	"petiole/hub/devices"
	"petiole/internal/access/accounts"
	"petiole/internal/broker"
	"petiole/internal/fleet/names"
	"petiole/sync/live"
)

// liveVersion is the version of the cluster protocol that live subjects (core NATS messages
// forwarded between edge and hub) need. An older node would treat the edges in a queue group as a
// separate group.
const liveVersion = 2

// Live returns the hub's end of the live subjects, which forward core NATS messages between edges
// and hub. member is nil for a single hub, and retained if the hub serves no MQTT.
// mqttLost, mqttUnsure and meta are as in [live.HubOptions].
func Live(b *broker.Server, invited *devices.Registry, known *names.Directory, member *Node, retained live.RetainedStore, mqttLost, mqttUnsure func(), meta live.Meta, log *slog.Logger) *live.Hub {
	var nodes live.Nodes
	if member != nil {
		nodes = member.Mesh
	}
	revoked := func(key string) bool {
		name, _ := invited.Revoked(key)
		return name != ""
	}
	h := live.NewHub(live.HubOptions{Broker: b, Log: log, Nodes: nodes, Retained: retained, MQTTLost: mqttLost, MQTTUnsure: mqttUnsure, Meta: meta, Revoked: revoked, Replaced: invited.Replaced, Names: known, Invited: Invited(invited, known), SharesToken: invited.SharesToken, Key: func() ([]byte, error) {
		if member != nil {
			if err := member.Cluster.State().Require(liveVersion); err != nil {
				return nil, fmt.Errorf("the hub's cluster is not ready for live subjects: %w", err)
			}
		}
		return invited.ReplyKey()
	}})
	if member != nil {
		member.live.Store(h)
		for _, name := range member.Mesh.PeerNames() {
			h.NodeUp(name)
		}
	}
	return h
}

// Invited returns the function that reports whether a token stands for an invited edge of an account,
// in this cluster or another.
func Invited(invited *devices.Registry, known *names.Directory) func(account, token string) bool {
	return func(account, token string) bool {
		return known.Invited(cmp.Or(account, accounts.Global), token) || invited.HasToken(account, token)
	}
}

// serveRelay answers the node that one of this node's edges has moved to.
func (n *Node) serveRelay(ctx context.Context, _ string, request []byte) ([]byte, error) {
	if h := n.live.Load(); h != nil {
		return h.ServeRelay(ctx, request)
	}
	return nil, errors.New("this node has no edges")
}
