// Package httpapi lets a client that speaks only HTTP store a message and read a bucket's key.
//
//	POST /pub/SUBJECT      with the header Nats-Msg-Id
//	GET  /kv/BUCKET/KEY
//
// Each request becomes one NATS request of an ordinary client. So the broker decides on logins, permissions and limits,
// and this package only translates.
//
//	serve.go     the steps of a request
//	route.go     what a request asks for, and what the reply means
//	body.go      the body of a POST
//	nats.go      the NATS client
//	response.go  the HTTP response
package httpapi

import (
	"bufio"
	"net"
	"net/http"
	"strings"
	"time"
)

// answerWithin limits the wait for a login, for a stream's reply, and for the client to take the response.
const answerWithin = 10 * time.Second

// Login has the credentials of a NATS CONNECT.
type Login struct {
	User     string `json:"user,omitempty"`
	Password string `json:"pass,omitempty"`
	Token    string `json:"auth_token,omitempty"`
	JWT      string `json:"jwt,omitempty"`
}

// Options describe the server for one request.
type Options struct {
	// Connect returns a new NATS connection that has the address and the certificate of the HTTP client.
	Connect func() net.Conn
	// LoggedIn is called once that connection is admitted.
	LoggedIn func()
	// Cookies is the login of a request without the header Authorization.
	Cookies     Login
	Input       *bufio.Reader // from which the request was read
	Bodies      *Budget       // is shared by all requests
	MaxPayload  int
	BodyTimeout time.Duration     // begins after the login; a kept connection waits as long for its next request
	Headers     map[string]string // are added to the response
}

// Serve answers a request whose head was read from conn, and whose origin the caller has checked.
// It reports whether conn can take another request. Otherwise the caller closes it.
func Serve(conn net.Conn, req *http.Request, o *Options) (kept bool) {
	call, refusal := route(req, o.MaxPayload)
	if refusal != nil {
		return refusal.send(conn, req, o)
	}
	client := newClient(o.Connect())
	defer client.close() // only then does the connection stop counting against the broker's limit
	return exchange(conn, req, call, client, o).send(conn, req, o)
}

// exchange logs in before it reads the body. So a stranger cannot fill the memory.
func exchange(conn net.Conn, req *http.Request, call call, client *client, o *Options) *response {
	if refusal := client.login(loginOf(req, o.Cookies)); refusal != nil {
		return refusal
	}
	o.LoggedIn()
	if req.Method != http.MethodPost {
		return client.request(call, nil)
	}
	meter := &meter{budget: o.Bodies, limit: int64(max(budgetBytes, 2*o.MaxPayload))}
	defer meter.release()
	body, refusal := readBody(conn, req, meter, o)
	if refusal != nil {
		return refusal
	}
	return client.request(call, body)
}

func loginOf(req *http.Request, cookies Login) Login {
	if user, password, ok := req.BasicAuth(); ok {
		return Login{User: user, Password: password}
	}
	scheme, token, _ := strings.Cut(req.Header.Get("Authorization"), " ")
	switch {
	case !strings.EqualFold(scheme, "Bearer"):
		return cookies
	case strings.HasPrefix(token, "eyJ"): // every JWT begins with these characters, but so may a token
		return Login{Token: token, JWT: token}
	}
	return Login{Token: token}
}
