package mqttrelay

import (
	"context"
	"encoding/json"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
)

// serviceBridges answers with a node's list of [fleet.Bridge].
const serviceBridges = "mqtt.bridges"

// LeadsSessions reports whether this node leads the account's queue. It creates the queue, and waits for a leader.
func (r *Relay) LeadsSessions(ctx context.Context, account string) (bool, error) {
	if err := r.create(ctx, account, api.MQTTQueue); err != nil {
		return false, err
	}
	node, err := r.leader(ctx, account, api.MQTTQueue)
	return node == r.o.Mesh.Name(), err
}

// ServeBridges sets the function that describes this node's bridges to the others. It must not block.
func (r *Relay) ServeBridges(describe func() []fleet.Bridge) { r.bridges.Store(&describe) }

func (r *Relay) serveBridges(context.Context, string, []byte) ([]byte, error) {
	describe := r.bridges.Load()
	if describe == nil {
		return nil, r.notServing()
	}
	return json.Marshal((*describe)())
}

// Nodes counts the nodes with JetStream, also those that are down.
func (r *Relay) Nodes() int { return len(r.o.Cluster.State().Nodes) }

// PeerBridges has the bridges of each other node with JetStream that is up. complete is false if one has not answered.
func (r *Relay) PeerBridges(ctx context.Context) (byNode map[string][]fleet.Bridge, complete bool) {
	byNode, complete = map[string][]fleet.Bridge{}, true
	for _, node := range r.o.Mesh.PeerNames() {
		var list []fleet.Bridge
		call, cancel := context.WithTimeout(ctx, callWait)
		answer, err := r.o.Mesh.Call(call, node, serviceBridges, nil)
		cancel()
		if err != nil || json.Unmarshal(answer, &list) != nil {
			complete = false
			continue
		}
		for i := range list {
			list[i].Node = node
		}
		byNode[node] = list
	}
	return byNode, complete
}
