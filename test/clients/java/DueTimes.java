import java.text.SimpleDateFormat;
import java.time.Instant;
import java.time.LocalDateTime;
import java.time.ZoneId;
import java.time.ZoneOffset;
import java.time.temporal.ChronoUnit;
import java.util.Date;
import java.util.TimeZone;

/** Prints a time in each of Java's ISO 8601 formats: Unix milliseconds, a space, and the text. */
public class DueTimes {
    public static void main(String[] args) {
        // Java omits seconds and fractions that are zero.
        Instant minute = Instant.now().plus(1, ChronoUnit.DAYS).truncatedTo(ChronoUnit.MINUTES);
        SimpleDateFormat legacy = new SimpleDateFormat("yyyy-MM-dd'T'HH:mm:ss.SSSZ");
        legacy.setTimeZone(TimeZone.getTimeZone("America/New_York"));
        for (Instant t : new Instant[] {minute, minute.plusMillis(1250)}) {
            Object[] texts = {t, t.atOffset(ZoneOffset.UTC), t.atOffset(ZoneOffset.ofHoursMinutes(5, 30)),
                t.atZone(ZoneId.of("Europe/Paris")), LocalDateTime.ofInstant(t, ZoneOffset.UTC),
                legacy.format(Date.from(t))};
            for (Object text : texts) {
                System.out.println(t.toEpochMilli() + " " + text);
            }
        }
    }
}
