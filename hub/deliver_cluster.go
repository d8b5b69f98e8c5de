package hub

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"sync"
	"time"

	"petiole/hub/host/member"
	"petiole/internal/jetstream/api"
	"petiole/node"
	"petiole/node/deliver"
)

const (
	// roomService answers a [deliver.Query].
	roomService = "deliver.room"
	// roomTimeout is how long a silent node delays a batch.
	roomTimeout = 2 * time.Second
)

// serveRoom must run before the mesh starts.
func serveRoom(n *node.Node, member *member.Node) {
	member.Mesh.Serve(roomService, func(_ context.Context, _ string, request []byte) ([]byte, error) {
		var q deliver.Query
		if err := json.Unmarshal(request, &q); err != nil {
			return nil, err
		}
		if n.Deliverers == nil {
			return json.Marshal(deliver.AnswerForClients(n.Broker, &q))
		}
		return json.Marshal(n.Deliverers.Answer(&q))
	})
}

// askRoom is [deliver.Spec.AskNodes]. It does without the answer of any node but the leader of a sessions' queue.
func askRoom(ctx context.Context, member *member.Node, q *deliver.Query) ([]deliver.Answer, error) {
	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	request, _ := json.Marshal(q) // cannot fail
	peers := member.Mesh.PeerNames()
	answers := make([]deliver.Answer, len(peers))
	var calls sync.WaitGroup
	for i, name := range peers {
		calls.Go(func() {
			if response, err := member.Mesh.Call(ctx, name, roomService, request); err == nil {
				_ = json.Unmarshal(response, &answers[i]) // only nodes write it
			}
		})
	}
	calls.Wait()
	for account := range q.Subjects {
		leader, exists := member.Cluster.Leader(account, api.MQTTQueue)
		covers := func(a deliver.Answer) bool { return a.Node == leader && slices.Contains(a.Queues, account) }
		if exists && leader != member.Mesh.Name() && !slices.ContainsFunc(answers, covers) {
			return nil, fmt.Errorf("the stream %s has no leader that answers: start the missing nodes", api.MQTTQueue)
		}
	}
	return slices.DeleteFunc(answers, func(a deliver.Answer) bool { return a.Node == "" }), nil
}
