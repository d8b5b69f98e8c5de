package jetstream

import (
	"errors"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/jetstream/repair"
	"petiole/internal/jetstream/requests"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// status sends a response that has only a status header and no body.
func (r *request) status(code int, text string) { r.send(wire.AppendStatus(nil, code, text), nil) }

// directGet serves $JS.API.DIRECT.GET.<stream>[.<subject>]. If the stream does not allow direct
// gets, the client gets "no responders", as it expects. A mirror may answer for a stream that is
// absent or offline.
func (r *request) directGet(rest string) {
	if len(r.reply) == 0 {
		return
	}
	name, _, _ := strings.Cut(rest, ".")
	s, ok := r.front.streams.find(r.acc.Name(), name)
	switch {
	case !ok && r.front.reroute(r.acc, r.msg):
		return
	case !ok:
		s = r.front.directMirror(r.acc.Name(), name)
	case !s.replica.Config().AllowDirect:
		s = nil
	}
	if s == nil {
		r.msg.Decline()
		return
	}
	r.directFrom(s)
}

// directFrom answers a direct get with the messages of s.
func (r *request) directFrom(s *Stream) {
	_, last, bySubject := strings.Cut(r.subject[len(directPrefix):], ".")
	req, refused := requests.DirectGet(last, bySubject, r.header, r.data)
	if refused != nil {
		r.status(refused.Code, refused.Text)
		return
	}
	switch {
	case len(req.MultiLastFor) > 0:
		r.many(func(r *request) {
			end, refused, err := s.reader().LastOfEach(req, &directAnswer{r, s, req})
			if refused != nil {
				r.status(refused.Code, refused.Text)
				return
			}
			r.directEnd(s, end, err)
		})
	case req.Batch > 0:
		r.many(func(r *request) {
			end, err := s.reader().Batch(req, &directAnswer{r, s, req})
			r.directEnd(s, end, err)
		})
	default:
		m, err := s.reader().Find(req)
		if errors.Is(err, storage.ErrClosed) && s.replica.Config().Import != nil { // a rebuilt import may have replaced s
			if next, ok := r.front.streams.find(r.acc.Name(), s.Name()); ok {
				m, err = next.reader().Find(req)
			}
		}
		if err == nil {
			r.direct(s, &m, req)
		}
		r.directEnd(s, nil, err)
	}
}

// directAnswer sends the response to a direct get that returns several messages.
type directAnswer struct {
	r   *request
	s   *Stream
	req *api.MsgGetRequest
}

func (a *directAnswer) Await() error { return a.r.await() }

func (a *directAnswer) Send(m *storage.Message, headers ...string) {
	a.r.direct(a.s, m, a.req, headers...)
}

// directEnd ends a direct get. It sends the end-of-batch status with the headers in end, or a
// status that describes err.
func (r *request) directEnd(s *Stream, end []string, err error) {
	switch {
	case err == nil && end != nil:
		r.send(wire.AppendStatus(nil, 204, "EOB", end...), nil)
	case err == nil, errors.Is(err, errNoListener):
	case errors.Is(err, storage.ErrClosed) && r.clustered(): // do not respond "not found": another replica may have the message
		if r.msg == nil || !r.front.reroute(r.acc, r.msg) {
			r.status(503, "")
		}
	case errors.Is(err, storage.ErrNotFound), errors.Is(err, storage.ErrEOF), errors.Is(err, storage.ErrClosed): // the stream was deleted meanwhile
		r.status(404, "Message Not Found")
	case errors.Is(err, api.ErrImportIncomplete):
		r.status(500, api.ImportIncomplete)
	case isDamaged(err):
		seq, _ := storage.Damaged(err)
		r.front.log.Error("a requested message is damaged on disk. Check the disk", "stream", s.replica.ID.String(), "seq", seq, "err", err)
		r.status(500, damagedText(seq))
	case errors.Is(err, storage.ErrCorrupt):
		r.front.log.Error("a requested message cannot be read", "stream", s.replica.ID.String(), "err", err)
		r.status(500, repair.RetryText)
	default:
		r.front.log.Error("a direct get failed", "stream", s.replica.ID.String(), "err", err)
		r.status(500, "Internal Server Error")
	}
}

// direct sends one stored message in response to a direct get. It adds headers that describe the
// message, and the (key, value) pairs in more. If the request asks for no headers, direct omits
// them all. The exception is a multi_last request, whose client needs the headers to tell the
// subjects apart.
func (r *request) direct(s *Stream, m *storage.Message, req *api.MsgGetRequest, more ...string) {
	if req.NoHeaders && len(req.MultiLastFor) == 0 {
		r.send(nil, m.Data)
		return
	}
	kv := append(requests.Describe(s.Name(), m), more...)
	r.send(wire.WithHeader(nil, m.Header, kv...), m.Data)
}

func isDamaged(err error) bool {
	_, damaged := storage.Damaged(err)
	return damaged
}
