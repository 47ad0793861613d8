<?php
// POST adds the number in the query, and GET lists all numbers.
$book = new PDO('sqlite:' . __DIR__ . '/data/book.db');
$book->exec('CREATE TABLE IF NOT EXISTS entries (number integer PRIMARY KEY)');
if ($_SERVER['REQUEST_METHOD'] === 'POST') {
    $book->prepare('INSERT INTO entries VALUES (?)')->execute([(int) $_SERVER['QUERY_STRING']]);
} elseif ($_SERVER['QUERY_STRING'] === 'check') {
    echo $book->query('PRAGMA integrity_check')->fetchColumn(), ' ', $_SERVER['REMOTE_ADDR'];
} else {
    echo implode("\n", $book->query('SELECT number FROM entries')->fetchAll(PDO::FETCH_COLUMN));
}
