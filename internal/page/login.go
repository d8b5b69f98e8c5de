package page

import (
	"context"
	"errors"
	"net/http"
	"strings"
)

// Login decides who may look.
type Login interface {
	// Ways says what there is to log in with.
	Ways() Ways
	// Admit returns who has shown the credentials. An error that is a [RefusalError] is for the one who
	// has logged in, any other for the log only.
	Admit(ctx context.Context, c *Credentials) (*Visitor, error)
}

// Ways are the kinds of credentials that can let somebody in.
type Ways struct {
	Password bool `json:"password"`
	Token    bool `json:"token"`
	File     bool `json:"file"` // an nkey's seed, alone or with a JWT
}

// Credentials are what somebody shows. Nothing of it is proven.
type Credentials struct {
	User     string `json:"user"`
	Password string `json:"password"`
	Token    string `json:"token"`
	// NKey or JWT come with the nonce that the page was given, signed by their key.
	NKey      string `json:"nkey"`
	JWT       string `json:"jwt"`
	Nonce     string `json:"nonce"`
	Signature string `json:"signature"`

	IP string `json:"-"` // where it comes from
}

// headerCredentials returns the request's Basic or Bearer credentials, or nil.
func headerCredentials(r *http.Request) *Credentials {
	if user, password, ok := r.BasicAuth(); ok {
		return &Credentials{User: user, Password: password}
	}
	if scheme, token, _ := strings.Cut(r.Header.Get("Authorization"), " "); strings.EqualFold(scheme, "Bearer") {
		return &Credentials{Token: token}
	}
	return nil
}

// Visitor is somebody who may look.
type Visitor struct {
	Name string
	// Recheck reports whether that still holds. It is asked about once a minute.
	Recheck func(context.Context) bool
}

// RefusalError says to somebody with valid credentials why they do not suffice.
type RefusalError string

func (r RefusalError) Error() string { return string(r) }

// refusal returns what to tell about an error of [Login.Admit].
func refusal(err error) string {
	var r RefusalError
	if errors.As(err, &r) {
		return string(r)
	}
	return "That is not right."
}
