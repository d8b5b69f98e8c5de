package deliver

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/node/deliver"
)

const (
	// roomService answers a [deliver.Query].
	roomService = "deliver.room"
	// roomTimeout is how long a silent node delays a batch.
	roomTimeout = 2 * time.Second
)

func (d *Feature) answerRoom(_ context.Context, q *deliver.Query) deliver.Answer {
	if d.host.Deliverers == nil {
		return deliver.AnswerForClients(d.host.Broker, q)
	}
	return d.host.Deliverers.Answer(q)
}

// askRoom is [deliver.Spec.AskNodes]. It does without the answer of any node but the leader of a sessions' queue.
func (d *Feature) askRoom(ctx context.Context, q *deliver.Query) (answers []deliver.Answer, _ error) {
	ctx, cancel := context.WithTimeout(ctx, roomTimeout)
	defer cancel()
	for r := range d.room.AtEach(ctx, d.room.Others(), q) {
		if r.Err == nil {
			answers = append(answers, r.Answer)
		}
	}
	slices.SortFunc(answers, func(a, b deliver.Answer) int { return strings.Compare(a.Node, b.Node) })
	for account := range q.Subjects {
		leader, elsewhere := d.host.Streams().LeaderElsewhere(account, api.MQTTQueue)
		covers := func(a deliver.Answer) bool { return a.Node == leader && slices.Contains(a.Queues, account) }
		if elsewhere && !slices.ContainsFunc(answers, covers) {
			return nil, fmt.Errorf("the stream %s has no leader that answers: start the missing nodes", api.MQTTQueue)
		}
	}
	return answers, nil
}
