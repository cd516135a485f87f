// Tests pgJDBC's XAResource against the server at PGHOST and PGPORT.
//
// One step prepares two branches. The other recovers them on a new connection, commits one and rolls back the other.
// Without an argument both run. With `prepare` or `finish` only that one does, so a node can fail in between.
// Run: java -cp /usr/share/java/postgresql.jar XaTest.java [prepare|finish]

import java.sql.Connection;
import java.sql.ResultSet;
import java.sql.SQLException;
import java.util.Arrays;
import java.util.List;
import javax.sql.XAConnection;
import javax.transaction.xa.XAException;
import javax.transaction.xa.XAResource;
import javax.transaction.xa.Xid;
import org.postgresql.xa.PGXADataSource;

public class XaTest {
    static final int FORMAT = 4711;

    record Branch(int number) implements Xid {
        public int getFormatId() {
            return FORMAT;
        }

        public byte[] getGlobalTransactionId() {
            return new byte[] {(byte) number};
        }

        public byte[] getBranchQualifier() {
            return new byte[] {1};
        }
    }

    static XAConnection connect() throws SQLException {
        var settings = System.getenv();
        PGXADataSource source = new PGXADataSource();
        source.setUrl("jdbc:postgresql://" + settings.getOrDefault("PGHOST", "127.0.0.1") + ":"
                + settings.getOrDefault("PGPORT", "5432") + "/" + settings.getOrDefault("PGDATABASE", "postgres"));
        return source.getXAConnection(
                settings.getOrDefault("PGUSER", "postgres"), settings.getOrDefault("PGPASSWORD", ""));
    }

    static void same(Object expected, Object found) {
        if (!expected.equals(found)) {
            throw new AssertionError("expected " + expected + ", found " + found);
        }
    }

    static String payments(Connection connection) throws SQLException {
        String query = "SELECT coalesce(string_agg(id::text, ' ' ORDER BY id), '') FROM xa_payments";
        try (ResultSet rows = connection.createStatement().executeQuery(query)) {
            rows.next();
            return rows.getString(1);
        }
    }

    static List<Integer> recovered(XAResource resource) throws XAException {
        return Arrays.stream(resource.recover(XAResource.TMSTARTRSCAN))
                .filter(xid -> xid.getFormatId() == FORMAT)
                .map(xid -> (int) xid.getGlobalTransactionId()[0])
                .sorted()
                .toList();
    }

    static void prepare(XAResource resource, Connection connection) throws Exception {
        connection.createStatement().execute("DROP TABLE IF EXISTS xa_payments");
        connection.createStatement().execute("CREATE TABLE xa_payments (id int PRIMARY KEY)");
        for (int number = 1; number <= 2; number++) {
            Xid xid = new Branch(number);
            resource.start(xid, XAResource.TMNOFLAGS);
            connection.createStatement().execute("INSERT INTO xa_payments VALUES (" + number + ")");
            resource.end(xid, XAResource.TMSUCCESS);
            same(XAResource.XA_OK, resource.prepare(xid));
        }
    }

    static void finish(XAResource resource, Connection connection) throws Exception {
        same(List.of(1, 2), recovered(resource));
        same("", payments(connection));
        resource.commit(new Branch(1), false);
        resource.rollback(new Branch(2));
        same(List.of(), recovered(resource));
        same("1", payments(connection));
        try {
            resource.commit(new Branch(2), false);
            throw new AssertionError("a branch commits after its rollback");
        } catch (XAException error) {
            same(XAException.XAER_NOTA, error.errorCode);
        }
        connection.createStatement().execute("DROP TABLE xa_payments");
    }

    public static void main(String[] arguments) throws Exception {
        for (String step : arguments.length == 0 ? new String[] {"prepare", "finish"} : arguments) {
            XAConnection connection = connect();
            switch (step) {
                case "prepare" -> prepare(connection.getXAResource(), connection.getConnection());
                case "finish" -> finish(connection.getXAResource(), connection.getConnection());
                default -> throw new IllegalArgumentException(step);
            }
            connection.close();
            System.out.println("  ok      XA: " + step);
        }
    }
}
