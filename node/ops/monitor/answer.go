package monitor

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/klauspost/compress/gzip"
	"github.com/klauspost/compress/s2"

	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
)

// serverRequests maps the last token of a server request to the function that builds its document.
// The second argument holds the request's options in JSON, or is empty.
var serverRequests = map[string]func(*Documents, []byte) (any, error){
	"VARZ":     (*Documents).varz,
	"CONNZ":    func(d *Documents, opts []byte) (any, error) { return d.o.Broker.Connz(opts, "") },
	"SUBSZ":    func(d *Documents, opts []byte) (any, error) { return d.subsz("", opts) },
	"ACCOUNTZ": (*Documents).accountz,
	"HEALTHZ":  (*Documents).healthz,
	"JSZ":      func(d *Documents, opts []byte) (any, error) { return d.jsz(opts) },
	"ROUTEZ":   (*Documents).routez,
	"GATEWAYZ": (*Documents).gatewayz,
	"LEAFZ":    func(d *Documents, opts []byte) (any, error) { return d.leafz("", opts) },
}

// accountRequests is like serverRequests, for the account that the subject names.
var accountRequests = map[string]func(*Documents, string, []byte) (any, error){
	"CONNZ": (*Documents).accountConnz,
	"SUBSZ": (*Documents).subsz,
	"INFO":  func(d *Documents, account string, _ []byte) (any, error) { return d.accountInfo(account) },
	"STATZ": (*Documents).accountStatz,
	"JSZ":   (*Documents).accountJsz,
	"LEAFZ": (*Documents).leafz,
}

// errSilent makes this server send no response to a request, because another server may have the
// answer.
var errSilent = errors.New("nothing to say")

// filter holds the options of a system request that select which servers should respond.
type filter struct {
	Name    string   `json:"server_name"`
	Cluster string   `json:"cluster"`
	Host    string   `json:"host"`
	Exact   bool     `json:"exact_match"`
	Tags    []string `json:"tags"`
	Domain  string   `json:"domain"`
}

// matches reports whether the filter selects this server.
func (f *filter) matches(s *broker.Server) bool {
	same := func(want, is string) bool {
		return want == "" || want == is || !f.Exact && strings.Contains(is, want)
	}
	set := s.Settings()
	lacks := func(tag string) bool { return !slices.Contains(set.Tags, strings.ToLower(tag)) }
	return same(f.Name, s.Name()) && same(f.Host, set.Host) && same(f.Cluster, set.Cluster) && !slices.ContainsFunc(f.Tags, lacks) &&
		(f.Domain == "" || f.Domain == set.Domain)
}

// apiError is the error in a response.
type apiError struct {
	Code        int    `json:"code"` // as in HTTP
	Description string `json:"description"`
}

// response is the envelope of most responses.
type response struct {
	Server broker.ServerInfo `json:"server"`
	Data   any               `json:"data,omitempty"`
	Error  *apiError         `json:"error,omitempty"`
}

// answer calls the function doc and responds with its result, if the request's filter selects this
// server.
func (m *Monitor) answer(msg *broker.Msg, doc func() (any, error)) {
	if len(msg.Reply) == 0 {
		return
	}
	var res response
	f, err := options[filter](msg.Data)
	switch {
	case err != nil:
		res.Error = &apiError{http.StatusBadRequest, err.Error()}
	case !f.matches(m.o.Broker):
		return
	default:
		res.Data, err = doc()
		if errors.Is(err, errSilent) {
			return
		}
		if err != nil {
			res.Data, res.Error = nil, &apiError{http.StatusInternalServerError, err.Error()}
		}
	}
	res.Server = m.o.Broker.Describe()
	m.respond(msg, &res)
}

// respond sends a document, compressed if the request permits that.
func (m *Monitor) respond(msg *broker.Msg, doc any) {
	text, err := json.Marshal(doc)
	if err != nil {
		m.o.Log.Error("request not answered", "subject", string(msg.Subject), "err", err)
		return
	}
	var hdr []byte
	if accepted, ok := wire.HeaderValue(msg.Header, "Accept-Encoding"); ok {
		var coding string
		coding, text = compress(strings.ToLower(string(accepted)), text)
		if coding != "" {
			hdr = wire.AppendHeader(nil, "Content-Encoding", coding)
		}
	}
	msg.Respond(hdr, text)
}

// compress compresses text with the best accepted encoding, and returns that encoding's name.
func compress(accepted string, text []byte) (coding string, _ []byte) {
	var out bytes.Buffer
	var w io.WriteCloser
	switch {
	case strings.Contains(accepted, "snappy"), strings.Contains(accepted, "s2"):
		coding, w = "snappy", s2.NewWriter(&out)
	case strings.Contains(accepted, "gzip"):
		coding, w = "gzip", gzip.NewWriter(&out)
	default:
		return "", text
	}
	_, err := w.Write(text)
	if err = errors.Join(err, w.Close()); err != nil {
		return "", text
	}
	return coding, out.Bytes()
}

// options reads the options of a request, which may be empty.
func options[T any](text []byte) (opts T, err error) {
	if len(text) > 0 {
		err = json.Unmarshal(text, &opts)
	}
	return opts, err
}
