<?php
// POST adds the body of the request to the book. GET returns the newest entries, which the cache keeps for 10 seconds.
// With this, an error causes the status 500.
ini_set('display_errors', '0');
$db = new PDO('pgsql:host=db;dbname=book', 'book', getenv('DB_PASSWORD'), [PDO::ATTR_PERSISTENT => true]);
$db->exec('CREATE TABLE IF NOT EXISTS entries (id bigserial PRIMARY KEY, text text NOT NULL)');
$cache = new Redis();
$cache->connect('cache');
header('Content-Type: text/plain; charset=utf-8');

if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    $db->prepare('INSERT INTO entries (text) VALUES (?)')->execute([trim(file_get_contents('php://input'))]);
    $cache->del('page');
    http_response_code(201);
    exit;
}
$page = $cache->get('page');
if ($page === false) {
    $entries = $db->query('SELECT text FROM entries ORDER BY id DESC LIMIT 20')->fetchAll(PDO::FETCH_COLUMN);
    $page = implode("\n", ['Guest book', ...$entries]) . "\n";
    $cache->setex('page', 10, $page);
}
echo $page;
