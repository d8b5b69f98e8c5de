package page

import (
	"context"
	"errors"
	"net/http"
	"strings"

	"petiole/node/ops/admin"
)

// Login decides who may view the page.
type Login interface {
	// Ways returns the kinds of credentials that are accepted.
	Ways() Ways
	// Admit authenticates the credentials. A [RefusalError] is shown to the user. Any other error
	// is only logged.
	Admit(ctx context.Context, c *Credentials) (*Visitor, error)
	// Lists reports whether a user exists, so that the log may name it after a failed login.
	Lists(user string) bool
}

// Ways lists the kinds of credentials that a login accepts.
type Ways struct {
	Password bool `json:"password"`
	Token    bool `json:"token"`
	File     bool `json:"file"` // a credentials file is accepted: an nkey's seed, alone or with a JWT
}

// Credentials are the unverified credentials of a login request.
type Credentials struct {
	User     string `json:"user"`
	Password string `json:"password"`
	Token    string `json:"token"`
	// With NKey or JWT, Signature is the user's signature of the Nonce that the server issued.
	NKey      string `json:"nkey"`
	JWT       string `json:"jwt"`
	Nonce     string `json:"nonce"`
	Signature string `json:"signature"`

	IP string `json:"-"` // the request's source address
	// Staff says that only an admin or viewer will do. The password then goes to no other judge.
	Staff bool `json:"-"`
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

// Visitor is an authenticated viewer of the page.
type Visitor struct {
	Name string
	// Recheck reports whether the visitor is still authorized. It is called about once a minute, and after a reload.
	Recheck func(context.Context) bool
	// Role returns the visitor's role under the current configuration. It is nil unless the visitor has
	// logged in as one of a hub's admins or viewers.
	Role func() admin.Role
}

func (v *Visitor) role() admin.Role {
	if v.Role == nil {
		return 0
	}
	return v.Role()
}

// RefusalError explains to a user with valid credentials why access is denied.
type RefusalError string

func (r RefusalError) Error() string { return string(r) }

// refusal returns the text to show the user for an error of [Login.Admit].
func refusal(err error) string {
	if r, ok := errors.AsType[RefusalError](err); ok {
		return string(r)
	}
	return "That is not right."
}
