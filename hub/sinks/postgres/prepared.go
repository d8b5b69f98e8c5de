package postgres

import (
	"context"
	"strconv"

	"github.com/jackc/pgx/v5/pgconn"
)

const (
	// fewRows is the largest batch for which the server needs longer to plan a statement than to run it.
	fewRows = 16
	// replanAfter bounds the uses of the plans, which may suit only a nearly empty table.
	replanAfter = 1000
)

// prepared holds the statements that the server has prepared for one connection.
type prepared struct {
	conn *pgconn.PgConn
	// pooled says that a pooler lies between, which may give each transaction another of the server's
	// processes. Its sign is that it announces a process number of its own.
	pooled bool
	names  map[string]string // by their SQL
	uses   int
}

// name prepares a statement on first use, and returns its name. It returns "" behind a pooler.
func (p *prepared) name(ctx context.Context, conn *pgconn.PgConn, sql string) (string, error) {
	if p.conn != conn {
		r := conn.ExecParams(ctx, "SELECT pg_backend_pid()", nil, nil, nil, nil).Read()
		if r.Err != nil {
			return "", r.Err
		}
		direct := len(r.Rows) == 1 && string(r.Rows[0][0]) == strconv.FormatUint(uint64(conn.PID()), 10)
		*p = prepared{conn: conn, pooled: !direct, names: map[string]string{}}
	}
	if p.pooled {
		return "", nil
	}
	if p.uses++; p.uses%replanAfter == 0 {
		if err := conn.Exec(ctx, "DISCARD PLANS").Close(); err != nil {
			return "", err
		}
	}
	if p.names[sql] == "" {
		name := "petiole_" + strconv.Itoa(len(p.names))
		if _, err := conn.Prepare(ctx, name, sql, nil); err != nil {
			return "", err
		}
		p.names[sql] = name
	}
	return p.names[sql], nil
}
