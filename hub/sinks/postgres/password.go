package postgres

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"unicode"

	"github.com/jackc/pgx/v5/pgconn"
	"golang.org/x/text/unicode/norm"
)

// logIn connects with the password as it is written, and then as SASLprep changes it. SCRAM needs the
// second form, which pgconn does not produce. The other methods need the first, and the server chooses.
func logIn(ctx context.Context, c *pgconn.Config) (*pgconn.PgConn, error) {
	conn, err := connectOnce(ctx, c)
	refused := hasState(err, wrongPassword) || hasState(err, connectionException) // PgBouncer sends the latter
	if prepared := saslPrep(c.Password); refused && prepared != c.Password {
		c.Password = prepared
		return connectOnce(ctx, c)
	}
	return conn, err
}

func connectOnce(ctx context.Context, c *pgconn.Config) (*pgconn.PgConn, error) {
	conn, err := pgconn.ConnectConfig(ctx, c)
	if err != nil {
		return nil, connectError{clearest(cmp.Or(errors.Unwrap(err), err))}
	}
	return conn, nil
}

// saslPrep maps and normalizes a password as RFC 4013 says.
func saslPrep(password string) string {
	return norm.NFKC.String(strings.Map(func(r rune) rune {
		switch {
		case unicode.Is(unicode.Zs, r), r == '\u200b':
			return ' '
		case strings.ContainsRune("\u00ad\u034f\u1806\u180b\u180c\u180d\u200c\u200d\u2060\ufeff", r), '\ufe00' <= r && r <= '\ufe0f':
			return -1
		}
		return r
	}, password))
}
