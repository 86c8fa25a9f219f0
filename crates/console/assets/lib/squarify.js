// The squarified treemap layout of Bruls, Huizing and van Wijk.

/** @typedef {{x: number, y: number, width: number, height: number}} Box */

/**
 * Divides a rectangle into one box for each weight, in order. Boxes are near square if the weights descend.
 * @param {number[]} weights All positive.
 * @param {number} width
 * @param {number} height
 */
export function squarify(weights, width, height) {
  const scale = (width * height) / weights.reduce((sum, weight) => sum + weight, 0);
  const areas = weights.map((weight) => weight * scale);
  /** @type {Box[]} */
  const boxes = [];
  const free = { x: 0, y: 0, width, height };
  while (boxes.length < areas.length) {
    const side = Math.min(free.width, free.height);
    const row = [areas[boxes.length]];
    for (const area of areas.slice(boxes.length + 1)) {
      if (worstRatio([...row, area], side) > worstRatio(row, side)) break;
      row.push(area);
    }
    const depth = row.reduce((sum, area) => sum + area, 0) / side;
    const isColumn = free.width >= free.height;
    let along = 0;
    for (const area of row) {
      const length = area / depth;
      if (isColumn) boxes.push({ x: free.x, y: free.y + along, width: depth, height: length });
      else boxes.push({ x: free.x + along, y: free.y, width: length, height: depth });
      along += length;
    }
    free[isColumn ? "x" : "y"] += depth;
    free[isColumn ? "width" : "height"] -= depth;
  }
  return boxes;
}

/** @type {(row: number[], side: number) => number} */
function worstRatio(row, side) {
  const square = (row.reduce((sum, area) => sum + area, 0) / side) ** 2;
  return Math.max(Math.max(...row) / square, square / Math.min(...row));
}
