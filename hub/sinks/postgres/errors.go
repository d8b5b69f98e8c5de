package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"petiole/internal/base/lazyregexp"
)

// Classes and codes of SQLSTATE.
const (
	connectionException = "08"
	unsupportedFeature  = "0A000"
	dataException       = "22"
	sequenceExhausted   = "2200H"
	constraintViolation = "23"
	uniqueViolation     = "23505"
	invalidTransaction  = "25"
	readOnly            = "25006"
	transactionTimeout  = "25P04"
	loginRefused        = "28000"
	wrongPassword       = "28P01"
	unknownDatabase     = "3D000"
	rolledBack          = "40"
	missingRight        = "42501"
	syntaxError         = "42601"
	invalidName         = "42602"
	nameTooLong         = "42622"
	unknownColumn       = "42703"
	unknownObject       = "42704"
	unknownTable        = "42P01"
	noUniqueIndex       = "42P10"
	lackOfResources     = "53"
	diskFull            = "53100"
	outOfMemory         = "53200"
	tooManyConnections  = "53300"
	limitExceeded       = "54"
	lockNotAvailable    = "55P03"
	intervention        = "57"
	queryCanceled       = "57014"
	raisedByTrigger     = "P0"
	internalError       = "XX000"
)

// maxCause bounds the characters of a server's error.
const maxCause = 400

// hasState reports whether the server sent err, with a code that begins with prefix.
func hasState(err error, prefix string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && strings.HasPrefix(e.Code, prefix)
}

// hiddenText replaces the text of an error that may quote a message. Viewers and logs see a sink's errors.
func hiddenText(code string) string {
	return cmp.Or(meanings[code], meanings[code[:min(len(code), 2)]], "the database reports a failure")
}

// meanings says what a code or a class of SQLSTATE means for a row.
var meanings = map[string]string{
	"22001":             "a text is too long for its column",
	"22003":             "a number is out of range",
	"22007":             "a date or a time is malformed",
	"22008":             "a date or a time is out of range",
	"22012":             "a formula divides by zero",
	dataException:       "a value does not fit the type that the table expects",
	constraintViolation: "a row breaks a constraint",
	missingRight:        "the sink's user lacks a right",
	unknownColumn:       "a column is missing",
	unknownTable:        "a table is missing",
	limitExceeded:       "a value is too large, as for an index",
	raisedByTrigger:     "a trigger or a function has raised an error",
}

// inPlainWords returns the text of err without the severity that precedes a server's error.
func inPlainWords(err error) string {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok {
		return err.Error()
	}
	return fmt.Sprintf("%.*s", maxCause, strings.Replace(err.Error(), e.Severity+": "+e.Message, e.Message, 1))
}

// withoutData hides the text of a server's error about rows, unless it is of a kind that quotes only
// names. A function can raise any code with any text, and its errors have a context.
func withoutData(err error) error {
	e, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || e.Where == "" && slices.ContainsFunc([]string{
		connectionException, sequenceExhausted, constraintViolation, invalidTransaction, rolledBack, missingRight, noUniqueIndex, lackOfResources, lockNotAvailable, intervention,
	}, func(code string) bool { return hasState(e, code) }) {
		return err
	}
	return &pgconn.PgError{Severity: e.Severity, Code: e.Code, Routine: e.Routine, Message: hiddenText(e.Code)}
}

// blamesValue reports whether a row might succeed in another [form]. Types such as ltree and
// tsquery refuse a value with a syntax error. Those of some extensions, and huge arrays, cause an
// internal error.
func blamesValue(err error) bool {
	return !hasState(err, sequenceExhausted) && slices.ContainsFunc([]string{dataException, limitExceeded, syntaxError, invalidName, nameTooLong, internalError},
		func(code string) bool { return hasState(err, code) })
}

// blamesRow reports whether other rows might succeed.
func blamesRow(err error) bool {
	return blamesValue(err) || hasState(err, constraintViolation) || hasState(err, raisedByTrigger)
}

// timedOut reports whether a time limit of the server or of the sink has ended a statement.
func timedOut(err error) bool {
	atServer := hasState(err, queryCanceled) || hasState(err, transactionTimeout)
	return atServer || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, os.ErrDeadlineExceeded)
}

// raisedIn reports whether that function of the server raised err. Unlike the text, it is never translated.
func raisedIn(err error, routine string) bool {
	e, ok := errors.AsType[*pgconn.PgError](err)
	return ok && e.Routine == routine
}

// explainedError is an error in the operator's words.
type explainedError struct {
	text  string
	cause error
}

func (e explainedError) Error() string { return e.text }
func (e explainedError) Unwrap() error { return e.cause }

// localAddress differs at each retry, so the log would repeat the error.
var localAddress = lazyregexp.New(`( tcp )\S+->`)

// unfitCertificate matches Go's refusals of certificates that libpq may accept.
var unfitCertificate = lazyregexp.New(`insecure algorithm|failed to parse certificate|subjectAltName`)

// explain puts cause and remedy on one line.
func (t *Table) explain(err error) error {
	text := localAddress().ReplaceAllString(inPlainWords(err), "$1")
	if remedy := t.remedy(err); remedy != "" {
		text += "; " + remedy
	}
	return explainedError{text, err}
}

// clearest picks from pgconn's attempts to connect, which are to each address with TLS and without.
// A wrong password says more than the refusal of the other attempt.
func clearest(err error) error {
	if joined, ok := err.(interface{ Unwrap() []error }); ok { //nolint:errorlint // only the outermost list
		for _, attempt := range joined.Unwrap() {
			if hasState(attempt, "") && !hasState(attempt, loginRefused) {
				return attempt
			}
		}
	}
	return err
}

// connectError is a failure to connect or to log in. It names each cause once.
type connectError struct{ cause error }

func (e connectError) Unwrap() error { return e.cause }

func (e connectError) Error() string {
	if answer, ok := errors.AsType[*pgconn.PgError](e.cause); ok {
		return answer.Message
	}
	var causes []string
	for line := range strings.SplitSeq(e.cause.Error(), "\n") {
		if _, cause, ok := strings.Cut(line, "dial error: "); ok {
			line = cause // it names the address again
		}
		if !slices.Contains(causes, line) {
			causes = append(causes, line)
		}
	}
	return strings.Join(causes, ", ")
}

func (t *Table) remedy(err error) string {
	_, connecting := errors.AsType[connectError](err)
	user := quoteName(t.user)
	_, unreachable := errors.AsType[net.Error](err)
	switch {
	case errors.Is(err, errFile) && wrongFormat().MatchString(err.Error()):
		return "certificates and keys must be in PEM, and `openssl pkey -in OLD -out NEW` converts and decrypts a key"
	case errors.Is(err, errFile):
		return "put it back, and let the hub's user read it"
	case hasState(err, wrongPassword):
		return "correct user and password in the URL, or in the file that PGPASSFILE names"
	case hasState(err, loginRefused):
		return "check that the user may log in, and that pg_hba.conf admits it from this host with this sslmode"
	case hasState(err, unknownDatabase):
		return "correct the URL, or run CREATE DATABASE with OWNER " + user
	case hasState(err, unknownObject) && connecting:
		return "correct the URL's parameters"
	case hasState(err, missingRight) && connecting:
		return "GRANT CONNECT on the database TO " + user
	case hasState(err, missingRight) && raisedIn(err, "nextval_internal"):
		return "GRANT USAGE on that sequence TO " + user
	case hasState(err, missingRight) && raisedIn(err, "ExecWithCheckOptions"):
		return "CREATE POLICY on that table, so that " + user + " may read and write all rows"
	case hasState(err, missingRight) && strings.Contains(err.Error(), changesTable):
		return "without its records the sink could undo a change, so the rows wait; run " + t.grantChanges()
	case hasState(err, missingRight):
		return fmt.Sprintf("besides what triggers use, the sink needs GRANT USAGE, CREATE ON SCHEMA %s TO %s, and for tables of another owner %s TO %[2]s",
			quoteName(t.schema), user, t.expand("GRANT SELECT, INSERT, UPDATE, DELETE ON {table}, {positions}, {events}"))
	case hasState(err, unknownTable):
		return "if it is the sink's table, the sink creates it again, and refills it from the stream"
	case hasState(err, noUniqueIndex):
		return t.expand("run CREATE UNIQUE INDEX ON {table} (time, id)")
	case hasState(err, readOnly):
		return "name the primary in the URL, or list all hosts and add target_session_attrs=read-write"
	case connecting && strings.Contains(err.Error(), "ValidateConnect failed"):
		return "no host matches target_session_attrs: list the primary, check that it runs, and turn default_transaction_read_only off"
	case hasState(err, sequenceExhausted):
		return "give that sequence and its column a larger type, with ALTER SEQUENCE and ALTER TABLE"
	case hasState(err, diskFull):
		return "make room on the database's disk"
	case hasState(err, tooManyConnections):
		return "raise the limit: each sink needs a connection from each node"
	case hasState(err, outOfMemory):
		return "if the table has many partitions, raise the server's max_locks_per_transaction; otherwise give it more memory"
	case raisedIn(err, "ExecFindPartition"):
		return t.expand("add the partition, or one for all such rows: CREATE TABLE other_times PARTITION OF {table} DEFAULT")
	case blamesRow(err) && !connecting:
		return "see the database's log, and change the table's constraint, default, trigger or partitions; only if that message is wrong, delete it from the stream"
	case hasState(err, lockNotAvailable):
		return "look for locks in pg_stat_activity, or raise the user's lock_timeout"
	case hasState(err, transactionTimeout):
		return "the sink tries fewer rows; if this lasts, raise the user's transaction_timeout, and look for locks in pg_stat_activity"
	case hasState(err, "") && timedOut(err):
		return "the sink tries fewer rows; if this lasts, raise the user's statement_timeout, and look for locks in pg_stat_activity"
	case hasState(err, ""):
		return "see the database's log"
	case strings.Contains(err.Error(), "x509: certificate has expired"):
		return "renew the server's certificate, or correct the hub's clock"
	case unfitCertificate().MatchString(err.Error()):
		return "give the server a new certificate, with SHA-256, a positive serial number and its host in subjectAltName"
	case strings.Contains(err.Error(), "channel binding"):
		return "use TLS and let pg_hba.conf demand scram-sha-256, or name the server's CA with sslrootcert; " +
			"if you trust the network, as behind a pooler, write sslmode=require, or change the URL's channel_binding"
	case strings.Contains(err.Error(), "sslcertmode"):
		return "set ssl_ca_file at the server and give sslcert and sslkey, or change the URL's sslcertmode"
	case strings.Contains(err.Error(), "x509: "):
		return "name the server's CA with sslrootcert, and the host as its certificate does"
	case timedOut(err) && !connecting:
		return "the database does not answer; check that it runs, and look for locks in pg_stat_activity"
	case strings.Contains(err.Error(), "require_auth"):
		return "let pg_hba.conf demand that method, or change the URL's require_auth"
	case !unreachable && strings.HasSuffix(err.Error(), "refused TLS connection"): // no later attempt got further
		return "set ssl = on at the server; if you trust the network, write sslmode=disable in the URL"
	case connecting && strings.Contains(err.Error(), "tls: "):
		return "see the database's log; the server must offer TLS 1.2 or later with ECDHE, and trust the CA of any sslcert"
	case connecting || unreachable || errors.Is(err, io.ErrUnexpectedEOF):
		return "check that PostgreSQL runs at the URL's host and port"
	}
	return ""
}
