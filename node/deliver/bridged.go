package deliver

import (
	"errors"
	"fmt"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/access/accounts"
	"petiole/storage"
)

// UnbridgedError says that bridges get none of a stream's messages, so their filters may be mistyped.
type UnbridgedError struct {
	Filters []string // of `out`
	Example string   // the subject of a message
}

func (e *UnbridgedError) cause() string {
	return fmt.Sprintf("the filters %q of `out` match none of its messages", e.Filters)
}

func (e *UnbridgedError) Error() string {
	return fmt.Sprintf("%s, such as those on %.100q: correct `out` or narrow `subjects`, and reload", e.cause(), e.Example)
}

// awaitBridges returns an error if a batch must wait for the correction of a bridge. A filter that has never
// matched may still be right. So other subscribers do not wait for that, and it raises one alarm.
func (d *deliverer) awaitBridges(spec *Spec, b *batch) error {
	if spec.CheckBridges == nil || len(b.items) == 0 {
		return nil
	}
	err := spec.CheckBridges(b.subjects())
	unbridged, ok := errors.AsType[*UnbridgedError](err)
	othersWait := d.room.Heard || d.room.Awaited
	if !ok || !othersWait {
		d.unbridged.set("")
		return err
	}
	if cause := unbridged.cause(); cause != d.unbridged.get().cause {
		d.unbridged.set(cause)
		const text = "passes its bridges by, because %s, such as those on %.100q: correct `out` and reload, unless it is meant for rarer messages; " +
			"then run `hub ack`. " + sendSkipped
		d.set.o.RecordEvent(condition(health.BridgeDropped, d.id, text, cause, unbridged.Example).Occurred(1, time.Now()))
	}
	return nil
}

func (d *deliverer) bridgeNotes() (list health.List) {
	if cause := d.unbridged.get().cause; cause != "" && d.spec.Load().CheckBridges != nil {
		list.Add(condition(health.BridgeIdle, d.id, "reaches no bridge: %s", cause))
	}
	return list
}

// Unsent returns the sequences of a stream that wait in the session of each bridge. This node must lead the account's queue.
func Unsent(e *jetstream.Engine, id accounts.StreamID) (map[string][]uint64, error) {
	queue, backlogs, err := e.BridgeBacklogs(id.Account)
	if err != nil || len(backlogs) == 0 {
		return nil, err
	}
	hash := streamHash(id)
	origins := map[uint64]uint64{} // by the sequence in the queue
	err = queue.Scan(1, func(m storage.Message) bool {
		if envelope, _ := mqttsession.ReadEnvelope(m.Header); envelope.Position.Stream == hash {
			origins[m.Seq] = envelope.Position.Seq
		}
		return true
	})
	unsent := map[string][]uint64{}
	for bridge, backlog := range backlogs {
		for _, seq := range backlog {
			if origin, ok := origins[seq]; ok {
				unsent[bridge] = append(unsent[bridge], origin)
			}
		}
	}
	return unsent, err
}
