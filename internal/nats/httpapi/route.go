package httpapi

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"unicode"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
	"petiole/internal/nats/wire"
)

const (
	publishPath = "/pub/"
	keyPath     = "/kv/"
	idHeader    = "Nats-Msg-Id"
)

// call is the NATS request for an HTTP request.
type call interface {
	// message returns the subject and the header block.
	message() (subject string, header []byte)
	// answer returns the response for a reply, or nil if the reply does not come from a stream.
	answer(reply *message) *response
	// unanswered returns the response if no stream has replied. It is certain if nothing has got the request.
	unanswered(certain bool) *response
}

// route returns the call for a request, or else its response.
func route(req *http.Request, maxPayload int) (call, *response) {
	subj, publishes := strings.CutPrefix(req.URL.Path, publishPath)
	key, reads := strings.CutPrefix(req.URL.Path, keyPath)
	methods, understood := []string{http.MethodGet, http.MethodHead}, ""
	if publishes {
		methods, understood = []string{http.MethodPost}, idHeader
	}
	allowed := strings.Join(methods, ", ")
	switch idle := idleHeader(req.Header, understood); {
	case !publishes && !reads:
		return nil, refuse(http.StatusNotFound, "use POST /pub/SUBJECT or GET /kv/BUCKET/KEY")
	case req.Method == http.MethodOptions:
		return nil, preflight(req, allowed)
	case !slices.Contains(methods, req.Method):
		return nil, refuse(http.StatusMethodNotAllowed, "this path takes only %s", allowed).with("Allow", allowed)
	case idle != "":
		return nil, refuse(http.StatusBadRequest, "the header %.100q has no effect here; remove it, or use a NATS client", idle)
	case reads:
		return routeRead(key)
	}
	call, refusal := routePublish(subj, req.Header.Values(idHeader))
	return call, cmp.Or(refusal, checkBodyHeaders(req, maxPayload))
}

// idleHeader returns a header of NATS other than the understood one, or "". Its sender may rely on it.
func idleHeader(header http.Header, understood string) string {
	for name := range header {
		if strings.HasPrefix(name, "Nats-") && name != understood {
			return name
		}
	}
	return ""
}

func isLiteral(subj string) bool {
	breaksLine := func(r rune) bool { return unicode.IsControl(r) || unicode.IsSpace(r) }
	return subject.ValidLiteral(subj) && !strings.ContainsFunc(subj, breaksLine)
}

// publish stores a message in a stream.
type publish struct{ subject, id string }

func routePublish(subj string, ids []string) (call, *response) {
	switch {
	case !isLiteral(subj) || strings.Contains(subj, "/"):
		return nil, refuse(http.StatusBadRequest, "the path must end with a subject without wildcards, spaces or slashes, as in /pub/pos.sale")
	case subj[0] == '$' || guard.Classify(subj) != guard.Ordinary || guard.HasPrefix(subj, inboxPrefix):
		return nil, refuse(http.StatusBadRequest, "this subject is reserved for servers and buckets; use a NATS client")
	case len(ids) != 1 || ids[0] == "":
		return nil, refuse(http.StatusBadRequest, "add one header %s that is unique for this message, so that a retry stores nothing twice", idHeader)
	}
	return publish{subj, ids[0]}, nil
}

func (p publish) message() (string, []byte) { return p.subject, wire.AppendHeader(nil, idHeader, p.id) }

func (p publish) answer(reply *message) *response {
	var ack struct {
		Stream string
		Seq    uint64
		Error  *struct {
			Code        int
			ErrCode     int `json:"err_code"`
			Description string
		}
	}
	switch err := json.Unmarshal(reply.data, &ack); {
	case err != nil:
		return nil
	case ack.Error != nil && ack.Error.Description != "":
		return refuse(statusOfRefusal(ack.Error.Code, ack.Error.ErrCode), "the stream has refused the message: %s", ack.Error.Description)
	case ack.Stream == "" || ack.Seq == 0:
		return nil
	}
	return success("application/json", append(reply.data, '\n'))
}

// statusOfRefusal says whether the message itself is at fault, or a retry may succeed.
func statusOfRefusal(code, errCode int) int {
	reusedID := code == http.StatusConflict && errCode == 0 // the conflicts of NATS have a number, and pass
	if code == http.StatusBadRequest || reusedID {
		return code
	}
	return http.StatusServiceUnavailable
}

func (p publish) unanswered(certain bool) *response {
	if certain {
		return refuse(http.StatusServiceUnavailable, "no stream stores the subject %q; check its spelling, and the edge's exports", p.subject)
	}
	return refuse(http.StatusGatewayTimeout, "no stream has acknowledged the message; send it again with the same ID, and check that a stream stores %q", p.subject)
}

// read gets the value of a bucket's key.
type read struct{ bucket, key string }

func routeRead(path string) (call, *response) {
	bucket, key, _ := strings.Cut(path, "/")
	if !isLiteral(bucket) || strings.Contains(bucket, ".") || !isLiteral(key) {
		return nil, refuse(http.StatusBadRequest, "the path must name a bucket and one key, as in /kv/PRICES/tea")
	}
	return read{bucket, key}, nil
}

func (r read) message() (string, []byte) {
	return guard.APIPrefix + "DIRECT.GET.KV_" + r.bucket + ".$KV." + r.bucket + "." + r.key, nil
}

func (r read) answer(reply *message) *response {
	has := func(name string) bool {
		_, ok := wire.HeaderValue(reply.header, name)
		return ok
	}
	removed := has("KV-Operation") || has("Nats-Marker-Reason")
	switch status, text := wire.HeaderStatus(reply.header); {
	case status == http.StatusNotFound || removed:
		return refuse(http.StatusNotFound, "the bucket has no such key")
	case status != 0:
		return refuse(http.StatusServiceUnavailable, "the bucket cannot answer: %s", text)
	case !has("Nats-Stream"):
		return nil
	}
	return success(plainText, reply.data)
}

// unanswered never gives the status 404, because the bucket may be out of service, and have the key.
func (r read) unanswered(certain bool) *response {
	if certain {
		return refuse(http.StatusServiceUnavailable, "no bucket %q answers; check its name, and that its stream has allow_direct", r.bucket)
	}
	return refuse(http.StatusGatewayTimeout, "the bucket %q has not answered; try again", r.bucket)
}
