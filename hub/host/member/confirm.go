package member

import (
	"context"
	"encoding/json"
	"errors"

	"petiole/hub/cluster/gateway"
	"petiole/hub/cluster/mqttrelay"
)

// confirmCaptures brings the catalog and the interest that this node sends to other clusters up to date.
func (n *Node) confirmCaptures(ctx context.Context) (gateway.Confirmation, error) {
	member := n.Mesh.Name()
	if n.MQTT == nil {
		members := n.Cluster.Members()
		if len(members) == 0 {
			if n.mayHaveJetStream() {
				return gateway.Confirmation{}, errNoMember
			}
			return gateway.Confirmation{NoJetStream: true}, nil
		}
		member = members[0]
	}
	var c mqttrelay.Confirmed
	doc, err := n.Mesh.Call(ctx, member, mqttrelay.ServiceConfirm, nil)
	if err == nil {
		err = json.Unmarshal(doc, &c)
	}
	if err == nil {
		err = n.router.RefreshCatalog(ctx, c.Index)
	}
	return gateway.Confirmation{Leaderless: c.Leaderless}, err
}

var errNoMember = errors.New("no node with JetStream is connected")

// mayHaveJetStream reports whether the cluster may have a node with JetStream, although none is connected.
// Other clusters would otherwise acknowledge the messages that its streams and sessions need.
func (n *Node) mayHaveJetStream() bool {
	return n.founded || n.router.HasCatalog() || n.Mesh.Incomplete()
}
