package wire

// Error is a protocol error. The client gets its text in "-ERR 'text'". The texts are
// nats-server's, because clients match on them.
type Error struct{ text string }

// Error returns the text on the wire, without quotes.
func (e *Error) Error() string { return e.text }

// Protocol errors. The server closes the connection after sending one that is marked "fatal" below.
var (
	ErrUnknownOp      = &Error{"Unknown Protocol Operation"}                               // fatal: not a verb of the protocol
	ErrParser         = &Error{"Parser Error"}                                             // fatal: arguments are malformed
	ErrMaxControlLine = &Error{"maximum control line exceeded"}                            // fatal: no line end within the limit
	ErrMaxPayload     = &Error{"Maximum Payload Violation"}                                // fatal: message is larger than permitted
	ErrHeaders        = &Error{"message headers not supported"}                            // fatal: HPUB without "headers" in CONNECT
	ErrPublishSubject = &Error{"Invalid Publish Subject"}                                  // a warning to pedantic clients: the subject is malformed or has a wildcard
	ErrSubject        = &Error{"Invalid Subject"}                                          // subscription subject is malformed
	ErrAuthorization  = &Error{"Authorization Violation"}                                  // fatal: credentials missing or wrong
	ErrAuthTimeout    = &Error{"Authentication Timeout"}                                   // fatal: no CONNECT in time
	ErrExpired        = &Error{"User Authentication Expired"}                              // fatal: the credentials have expired
	ErrAccountExpired = &Error{"Account Authentication Expired"}                           // fatal: the user's account has expired
	ErrRevoked        = &Error{"User Authentication Revoked"}                              // fatal: the credentials were revoked
	ErrStale          = &Error{"Stale Connection"}                                         // fatal: PINGs were not answered
	ErrSlowConsumer   = &Error{"Slow Consumer"}                                            // fatal: client does not keep up
	ErrMaxConn        = &Error{"maximum connections exceeded"}                             // fatal
	ErrMaxAccountConn = &Error{"maximum account active connections exceeded"}              // fatal
	ErrMaxSubs        = &Error{"maximum subscriptions exceeded"}                           // the subscription is not made
	ErrThrottled      = &Error{"Connection throttling is active. Please try again later."} // fatal: too many TLS handshakes for the moment
	ErrProtocol       = &Error{"invalid client protocol"}                                  // fatal: CONNECT asks for an unknown protocol level
	ErrNoResponders   = &Error{"no responders requires headers support"}                   // fatal: CONNECT asks for no_responders without headers
)
