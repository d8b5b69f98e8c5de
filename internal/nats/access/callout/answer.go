package callout

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"github.com/nats-io/jwt/v2"
)

// MaxAnswer is the maximum size of a response in bytes. It leaves room for the overhead of
// encryption.
const MaxAnswer = jwt.MaxTokenSize + 1<<10

// RefusedError means that the service denied the login.
type RefusedError struct{ Reason string }

// Error returns the reason.
func (r *RefusedError) Error() string { return "the authorization service says: " + r.Reason }

// Errors for invalid responses.
var (
	ErrEmpty     = errors.New("the authorization service gives no reason; its answer is empty")
	ErrTooLarge  = fmt.Errorf("the authorization service's answer has more than %d bytes", MaxAnswer)
	ErrOtherUser = errors.New("the authorization service's answer is not about this login; it has to carry the user_nkey of the request")
)

// Read validates the response to the request, and returns the claims of the user that the service
// assigns to the client. The error is a [RefusedError] if the service denied the login. Any other
// error means that the response is invalid.
//
// The Audience of the claims names the user's account. In operator mode their issuer names it
// instead; see [AccountOf]. The caller must then check that the account has this signing key, and
// apply the key's scope.
func (r *Request) Read(answer []byte) (*jwt.UserClaims, error) {
	switch {
	case len(answer) == 0:
		return nil, ErrEmpty
	case len(answer) > MaxAnswer:
		return nil, ErrTooLarge
	}
	// Decrypt the response, unless it begins with "eyJ" like every JWT: a service may answer an
	// encrypted request in plain text.
	if r.service.XKey != "" && !bytes.HasPrefix(answer, []byte("eyJ")) {
		var err error
		if answer, err = r.server.box.Open(answer, r.service.XKey); err != nil {
			return nil, fmt.Errorf("the authorization service's answer is not encrypted for this server with xkey %s: %w", r.service.XKey, err)
		}
	}
	said, err := jwt.DecodeAuthorizationResponseClaims(string(answer))
	if err != nil {
		return nil, fmt.Errorf("the authorization service's answer is not a signed authorization response: %w", err)
	}
	if err := r.checkSigner(said); err != nil {
		return nil, err
	}
	if err := valid(said); err != nil {
		return nil, fmt.Errorf("the authorization service's answer is not valid: %w", err)
	}
	switch {
	case said.Subject != r.user:
		return nil, ErrOtherUser
	case said.Audience != r.server.id.ID:
		return nil, fmt.Errorf("the authorization service's answer is for server %s, not for %s; its audience has to be the id of the server that asks", said.Audience, r.server.id.ID)
	case said.Error != "":
		return nil, &RefusedError{Reason: said.Error}
	}
	return r.decodeUser(said.Jwt)
}

// checkSigner returns an error if the response's signer is not allowed. The signature itself is
// already verified.
func (r *Request) checkSigner(said *jwt.AuthorizationResponseClaims) error {
	of := &r.service
	switch {
	case of.Operator && said.IssuerAccount != "" && said.IssuerAccount != of.Issuer:
		return fmt.Errorf("the authorization service's answer is in the name of account %s, not of its own, %s", said.IssuerAccount, of.Issuer)
	case said.Issuer == of.Issuer, of.Operator && slices.Contains(of.SigningKeys, said.Issuer):
		return nil
	}
	return fmt.Errorf("the authorization service's answer is signed by %s, which is not the issuer, %s", said.Issuer, of.Issuer)
}

// decodeUser decodes and validates the user JWT in a response.
func (r *Request) decodeUser(text string) (*jwt.UserClaims, error) {
	u, err := jwt.DecodeUserClaims(text)
	if err != nil {
		return nil, fmt.Errorf("the authorization service's answer holds no signed user: %w", err)
	}
	if err := valid(u); err != nil {
		return nil, fmt.Errorf("the user in the authorization service's answer is not valid: %w", err)
	}
	if u.Subject != r.user {
		return nil, ErrOtherUser
	}
	if err := r.service.Accepts(u); err != nil {
		return nil, err
	}
	return u, nil
}

// Accepts returns an error if the authorization service is not allowed to admit users to the
// account that u names. The signature of u must already be verified. In operator mode, Accepts does
// not check that the signing key belongs to that account.
func (of *Service) Accepts(u *jwt.UserClaims) error {
	switch account := AccountOf(u); {
	case !of.Operator && u.IssuerAccount != "":
		return errors.New("the user in the authorization service's answer has an issuer_account, which is for operator mode; its audience names its account")
	case account == of.Issuer:
	case !of.Operator:
		return fmt.Errorf("the user in the authorization service's answer is signed by %s, which is not the issuer, %s", u.Issuer, of.Issuer)
	case !slices.Contains(of.Accounts, account) && !slices.Equal(of.Accounts, []string{jwt.AnyAccount}):
		return fmt.Errorf("the authorization service places the user into account %s, which is not among the allowed_accounts of %s", account, of.Issuer)
	}
	return nil
}

// AccountOf returns the public key of the account that the user u belongs to in operator mode.
func AccountOf(u *jwt.UserClaims) string {
	if u.IssuerAccount != "" {
		return u.IssuerAccount
	}
	return u.Issuer
}

// valid returns the first problem with the claims, including expiry.
func valid(c jwt.Claims) error {
	found := jwt.CreateValidationResults()
	c.Validate(found)
	if found.IsEmpty() {
		return nil
	}
	return found.Issues[0]
}
