package upgrade

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"sync"

	"petiole/internal/fleet"
	"petiole/sync/frame"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// pieceSize is the number of a program's bytes in one frame. A cut loses the frame that it splits.
const pieceSize = 8 << 10

// Opener opens the program with that SHA-256 sum, if the edge may have it. It and the reader may wait
// until ctx ends. The edge shows the error to its owner.
type Opener func(ctx context.Context, sum [sha256.Size]byte) (io.ReadCloser, error)

// Hub is the hub's end of one connection. It is safe for concurrent use.
type Hub struct {
	s       *session.Session
	open    Opener
	onTrial bool
	changed chan struct{}

	mu       sync.Mutex
	status   *fleet.Upgrade // nil until the edge has sent one
	has      string         // the ID of the order that the edge has
	halted   bool           // as the edge knows it
	stamp    int64          // likewise
	fetchID  uint64         // of the latest download
	endFetch context.CancelFunc
}

// Serve registers the hub's end with a session. When the edge's first status has arrived, it calls
// drive on a goroutine of the session. drive must return when the session ends. An edge that takes no
// upgrades costs no goroutine, unless the hub believes it on trial.
func Serve(s *session.Session, onTrial bool, open Opener, drive func(*Hub)) {
	h := &Hub{s: s, open: open, onTrial: onTrial, changed: make(chan struct{}, 1), endFetch: func() {}}
	s.Register(session.Service{
		Feature:  frame.FeatureUpgrade,
		Prompt:   topics,
		Notices:  map[string]func([]byte){topic: func(data []byte) { h.onReport(data, drive) }, endTopic: h.onEnd},
		Requests: map[string]session.Responder{fetchTopic: h.onFetch},
	})
}

func (h *Hub) onReport(data []byte, drive func(*Hub)) {
	var r report
	if json.Unmarshal(data, &r) != nil {
		return // it may come from a later version of the edge
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.status == nil {
		if r.State == fleet.UpgradeOff && r.Missing == "" && !h.onTrial {
			return
		}
		h.has, h.stamp = r.Has, r.Stamp // later reports may cross an order
		h.s.Go(func() error {
			drive(h)
			return nil
		})
	}
	h.status = new(bounded(r.Upgrade))
	select {
	case h.changed <- struct{}{}:
	default:
	}
}

// Status returns the edge's latest status.
func (h *Hub) Status() fleet.Upgrade {
	h.mu.Lock()
	defer h.mu.Unlock()
	return *h.status
}

// Changed receives a value after the status has changed.
func (h *Hub) Changed() <-chan struct{} { return h.changed }

// Has returns the ID of the order that the edge has, or "".
func (h *Hub) Has() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.has
}

// Stamp returns the last stamp that the edge has received, or 0.
func (h *Hub) Stamp() int64 {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.stamp
}

// SetStamp sends the stamp for the edge's present order and for later ones, unless the edge has it.
func (h *Hub) SetStamp(stamp int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.stamp != stamp {
		h.stamp = stamp
		h.s.Notify(stampTopic, encode(stamp))
	}
}

// Order sends an order, unless the edge has it.
func (h *Hub) Order(o Order) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.has != o.ID {
		h.has, o.Stamp = o.ID, h.stamp
		h.s.Notify(topic, encode(o))
	}
}

// SetHalted tells an edge that has an order whether the rollout is halted.
func (h *Hub) SetHalted(halted bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.has != "" && h.halted != halted {
		h.halted = halted
		h.s.Notify(haltTopic, encode(halted))
	}
}

// Probe returns nil if the edge still answers on this connection. [Hub.Status] is then current.
func (h *Hub) Probe(ctx context.Context) error {
	_, err := h.s.Request(ctx, probeTopic, nil)
	return err
}

// Go lets a ready edge begin its trial. After an error the edge may have begun it all the same.
func (h *Hub) Go(ctx context.Context, orderID string) error {
	_, err := h.s.Request(ctx, goTopic, []byte(orderID))
	return err
}

// onFetch starts a download in place of the previous one.
func (h *Hub) onFetch(ctx context.Context, _ string, data []byte) ([]byte, error) {
	var q fetchRequest
	if json.Unmarshal(data, &q) != nil || len(q.Sum) != sha256.Size || q.Offset < 0 {
		return nil, frame.Errorf(frame.CodeProtocol, "invalid request for a program")
	}
	ctx, cancel := context.WithCancel(ctx)
	if !h.replaceFetch(q.ID, cancel) {
		cancel()
		return nil, frame.Errorf(frame.CodeBusy, "the edge has given this request up")
	}
	program, err := h.open(ctx, [sha256.Size]byte(q.Sum))
	if err != nil {
		return nil, err
	}
	prefix := sha256.New()
	if _, err := io.CopyN(prefix, program, q.Offset); err != nil {
		return nil, errors.Join(err, program.Close())
	}
	if !bytes.Equal(prefix.Sum(nil), q.Prefix) {
		return []byte(prefixDiffers), program.Close()
	}
	lane, err := h.s.Conn().OpenLane(ctx)
	if err != nil {
		return nil, errors.Join(err, program.Close())
	}
	context.AfterFunc(ctx, lane.Cancel) // not after the last write: that would discard the unread bytes
	h.s.Go(func() error {
		defer program.Close()
		send(lane, q.encodedID(), program)
		return nil
	})
	return nil, nil
}

// replaceFetch ends the previous download. Each request has its own goroutine, so it may come after its
// end or its successor. replaceFetch then returns false.
func (h *Hub) replaceFetch(id uint64, end context.CancelFunc) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if id <= h.fetchID {
		return false
	}
	h.endFetch()
	h.fetchID, h.endFetch = id, end
	return true
}

func (h *Hub) onEnd(data []byte) {
	id, _ := binary.Uvarint(data)
	h.mu.Lock()
	defer h.mu.Unlock()
	if id >= h.fetchID {
		h.fetchID = id
		h.endFetch()
	}
}

// send writes the request's ID, the program and an empty frame. The window applies rate and budget.
func send(lane transport.SendLane, id []byte, program io.Reader) {
	lane.SetUrgency(transport.UrgencyBulkLow)
	var out []byte
	buf := make([]byte, pieceSize)
	for content := id; ; {
		out = frame.Append(out[:0], frame.TypeProgram, content, false)
		if _, err := lane.Write(out); err != nil || len(content) == 0 {
			return
		}
		n, _ := io.ReadFull(program, buf) // the edge's next request reports an error that lasts
		content = buf[:n]
	}
}
