-- Each line of the export is one message. Its body is the order, as JSON.
SELECT body ->> 'customer' AS customer, count(*) AS orders, sum((body ->> 'cents')::INTEGER) AS cents
FROM read_json('export/**/*.jsonl.gz', hive_partitioning = true)
WHERE stream LIKE 'orders-%'
GROUP BY customer
ORDER BY customer;
