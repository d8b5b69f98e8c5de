// Package transfertest is a client's side of a stream's backup and restore, for tests in a
// synctest bubble.
package transfertest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/jetstream/api"
)

const patience = time.Minute

// Backup is what a client keeps of a stream.
type Backup struct {
	Config api.StreamConfig `json:"config"`
	State  api.StreamState  `json:"state"`
	Data   []byte           `json:"-"`
}

// Ask sends a request. It returns the error in the response, or decodes the response into doc.
func Ask(nc *nats.Conn, subject string, body []byte, doc any) error {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	m, err := nc.RequestWithContext(ctx, subject, body)
	if err != nil || len(m.Data) == 0 {
		return err
	}
	var res api.Response
	if err := json.Unmarshal(m.Data, &res); err == nil && res.Error != nil {
		return res.Error
	}
	return json.Unmarshal(m.Data, doc)
}

// Take backs up a stream in chunks of 1 KiB, of which two may be unacknowledged. If each is not nil,
// it is called for every chunk, and reports whether to acknowledge it.
func Take(nc *nats.Conn, stream string, each func() bool) (*Backup, error) {
	b, inbox := &Backup{}, nc.NewRespInbox()
	if err := Ask(nc, "$JS.API.STREAM.SNAPSHOT."+stream, fmt.Appendf(nil, `{"deliver_subject":%q,"chunk_size":1,"window_size":2048}`, inbox), b); err != nil {
		return nil, err
	}
	time.Sleep(100 * time.Millisecond) // the nats tool subscribes after the response, and may be slow
	sub, err := nc.SubscribeSync(inbox)
	for err == nil {
		ctx, cancel := context.WithTimeout(context.Background(), patience)
		var m *nats.Msg
		m, err = sub.NextMsgWithContext(ctx)
		switch cancel(); {
		case err != nil:
		case len(m.Data) > 0:
			b.Data = append(b.Data, m.Data...)
			if m.Reply != "" && (each == nil || each()) {
				err = m.Respond(nil)
			}
		case m.Header.Get("Status") == "204":
			return b, sub.Unsubscribe()
		default:
			err = errors.New(m.Header.Get("Status") + " " + m.Header.Get("Description"))
		}
	}
	return nil, err
}

// Send begins a restore and sends the data, but not the empty chunk. It returns the chunks' subject.
func (b *Backup) Send(nc *nats.Conn) (string, error) {
	var res api.RestoreResponse
	body, err := json.Marshal(b)
	if err == nil {
		err = Ask(nc, "$JS.API.STREAM.RESTORE."+b.Config.Name, body, &res)
	}
	for chunk := range slices.Chunk(b.Data, 32<<10) {
		if err == nil {
			err = Ask(nc, res.DeliverSubject, chunk, nil)
		}
	}
	return res.DeliverSubject, err
}

// Finish sends the empty chunk, and returns the outcome of the restore.
func Finish(nc *nats.Conn, subject string) (*api.StreamInfo, error) {
	var info api.StreamInfo
	return &info, Ask(nc, subject, nil, &info)
}

// Restore restores the stream.
func (b *Backup) Restore(nc *nats.Conn) (*api.StreamInfo, error) {
	subject, err := b.Send(nc)
	if err != nil {
		return nil, err
	}
	return Finish(nc, subject)
}
