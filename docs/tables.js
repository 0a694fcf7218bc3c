// Mark the tables that are too wide for a phone, and label their cells with the column headings. extra.css stacks their rows.
const PHONE_CHARACTERS = 48, PADDING_CHARACTERS = 2, PROSE_CHARACTERS = 60;
const longest = texts => Math.max(0, ...texts.map(text => text.length));

for (const table of document.querySelectorAll("article table:not([class])")) {
  const rows = [...table.rows].map(row => [...row.cells].map(cell => cell.textContent.trim()));
  const headings = rows[0];
  const longestWords = headings.map((_, column) => longest(rows.flatMap(row => row[column].split(/\s/))));
  const narrowest = longestWords.reduce((sum, length) => sum + length + PADDING_CHARACTERS, 0);
  const hasProseColumns = headings.length > 2 && longest(rows.flat()) > PROSE_CHARACTERS;
  if (narrowest <= PHONE_CHARACTERS && !hasProseColumns) continue;
  table.dataset.stacked = "";
  for (const cell of table.querySelectorAll("td")) {
    if (headings[cell.cellIndex]) cell.dataset.label = headings[cell.cellIndex];
  }
}
