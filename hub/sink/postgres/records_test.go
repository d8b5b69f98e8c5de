package postgres

func testRecords(f fixture) {
	f.sql(`CREATE SCHEMA records AUTHORIZATION petiole`, "")
	w := f.writer(Options{Schema: "records", Table: "sales", Remember: true})
	must(f, w.openAndWrite(row(1, "1"), row(2, "2"), row(3, "3"), row(4, "4")))
	must(f, w.Remember(w.ctx))
	f.sql(`SET search_path = records; UPDATE sales SET data = '{"a": 1}' WHERE seq = 1; UPDATE sales SET time = time + '1h' WHERE seq = 2;
		DELETE FROM sales WHERE seq = 3; SET petiole.reason = 'void'; DELETE FROM sales WHERE seq = 4;
		SELECT string_agg(concat_ws(' ', name, change, new_id = id, reason), ', ' ORDER BY time) FROM petiole_changes`,
		"sales corrected, sales deleted t, sales deleted void")
}
