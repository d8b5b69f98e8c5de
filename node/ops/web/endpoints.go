package web

import (
	"encoding/json"
	"errors"
	"net/http"
	"net/url"
	"strconv"
	"strings"
)

// endpoint is one of nats-server's monitoring endpoints: the name of its document, and its query
// parameters.
type endpoint struct {
	document string
	params   []param // the query parameters; they are validated in the order listed, which decides which mistake is reported
}

// param maps a URL query parameter to the JSON option of a monitoring document. The two may have
// different names.
type param struct {
	name, option string
	read         func(name, value string) (any, error)
}

var endpoints = map[string]endpoint{
	"/varz": {document: "VARZ"},
	"/connz": {"CONNZ", []param{
		{"auth", "auth", boolean},
		{"subs", "subscriptions", boolean},
		{"offset", "offset", integer},
		{"limit", "limit", integer},
		{"cid", "cid", unsigned},
		{"state", "state", state},
		{"sort", "sort", text},
		{"user", "user", text},
		{"acc", "acc", text},
		{"mqtt_client", "mqtt_client", text},
	}},
	"/subsz": {"SUBSZ", []param{
		{"subs", "subscriptions", boolean}, {"offset", "offset", integer}, {"limit", "limit", integer}, {"test", "test", text}, {"acc", "account", text},
	}},
	"/jsz": {"JSZ", []param{
		{"accounts", "accounts", boolean},
		{"streams", "streams", boolean},
		{"consumers", "consumer", boolean},
		{"direct-consumers", "direct_consumer", boolean},
		{"config", "config", boolean},
		{"offset", "offset", integer},
		{"limit", "limit", integer},
		{"leader-only", "leader_only", boolean},
		{"raft", "raft", boolean},
		{"stream-leader-only", "stream_leader_only", boolean},
		{"acc", "account", text},
	}},
	"/accountz": {"ACCOUNTZ", []param{{"acc", "account", text}}},
	"/accstatz": {"ACCSTATZ", []param{{"unused", "include_unused", boolean}}},
	"/routez":   {"ROUTEZ", []param{{"subs", "subscriptions", boolean}}},
	"/gatewayz": {"GATEWAYZ", []param{{"subs", "subscriptions", boolean}, {"accs", "accounts", boolean}, {"gw_name", "name", text}}},
	"/leafz":    {"LEAFZ", []param{{"subs", "subscriptions", boolean}, {"acc", "account", text}}},
}

// healthParams are the parameters of /healthz, which is handled separately because it sets the HTTP
// status.
var healthParams = []param{
	{"js-enabled", "js-enabled", boolean},
	{"js-enabled-only", "js-enabled-only", boolean},
	{"js-server-only", "js-server-only", boolean},
	{"js-meta-only", "js-meta-only", boolean},
	{"details", "details", boolean},
	{"account", "account", text},
	{"stream", "stream", text},
	{"consumer", "consumer", text},
}

func text(_, value string) (any, error) { return value, nil }

func boolean(name, value string) (any, error) {
	b, err := strconv.ParseBool(value)
	return b, decodeError("boolean", name, err)
}

func integer(name, value string) (any, error) {
	n, err := strconv.Atoi(value)
	return n, decodeError("int", name, err)
}

func unsigned(name, value string) (any, error) {
	n, err := strconv.ParseUint(value, 10, 64)
	return n, decodeError("uint64", name, err)
}

// decodeError returns nats-server's error for a malformed parameter, or nil if err is nil.
func decodeError(kind, name string, err error) error {
	if err != nil {
		return errors.New("Error decoding " + kind + " for '" + name + "': " + err.Error())
	}
	return nil
}

func state(_, value string) (any, error) {
	switch strings.ToLower(value) {
	case "open":
		return 0, nil
	case "closed":
		return 1, nil
	case "any", "all":
		return 2, nil
	}
	return nil, errors.New("Error decoding state for " + value)
}

// options converts the query parameters of a URL into the JSON options for a monitoring document.
func options(q url.Values, params []param) ([]byte, error) {
	opts := make(map[string]any)
	for _, p := range params {
		value := q.Get(p.name)
		if value == "" {
			continue
		}
		if p.name == "subs" && strings.EqualFold(value, "detail") {
			opts["subscriptions_detail"] = true
			continue
		}
		v, err := p.read(p.name, value)
		if err != nil {
			return nil, err
		}
		opts[p.option] = v
	}
	return json.Marshal(opts)
}

// answer responds with an endpoint's document.
func (s *Server) answer(w http.ResponseWriter, r *http.Request, e *endpoint) {
	docs, err := s.o.Documents()
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	opts, err := options(r.URL.Query(), e.params)
	var doc any
	if err == nil {
		doc, err = docs.Get(e.document, opts)
	}
	var body []byte
	if err == nil {
		body, err = json.MarshalIndent(doc, "", "  ")
	}
	if err != nil {
		refuse(w, err)
		return
	}
	s.writeDocument(w, http.StatusOK, body)
}

// health serves /healthz. It reports the result in the HTTP status code as well as in the body.
func (s *Server) health(w http.ResponseWriter, r *http.Request) {
	docs, err := s.o.Documents()
	if err != nil {
		body, _ := json.Marshal(map[string]string{"status": "unavailable", "error": err.Error()}) // encoding strings cannot fail
		s.writeDocument(w, http.StatusServiceUnavailable, body)
		return
	}
	opts, err := options(r.URL.Query(), healthParams)
	if err != nil {
		refuse(w, err)
		return
	}
	code, doc, err := docs.Health(opts)
	var body []byte
	if err == nil {
		body, err = json.Marshal(doc)
	}
	if err != nil {
		refuse(w, err)
		return
	}
	s.writeDocument(w, code, body)
}

func refuse(w http.ResponseWriter, err error) {
	http.Error(w, err.Error(), http.StatusBadRequest)
}

// writeDocument sends one of nats-server's documents.
func (s *Server) writeDocument(w http.ResponseWriter, code int, body []byte) {
	if s.o.AnyOrigin {
		w.Header().Set("Access-Control-Allow-Origin", "*")
	}
	writeJSON(w, code, body)
}

// writeJSON sends JSON without a CORS header, so pages of other origins cannot read it.
func writeJSON(w http.ResponseWriter, code int, body []byte) {
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body))) // chunks would take a further write
	w.WriteHeader(code)
	_, _ = w.Write(body) // an error means that the client has gone
}
